//! The records with which a new cluster continues the work of a lost one: how long the chains were
//! to be kept, and which of them it has taken up.
//!
//! Records are only added, so that they work in a store that refuses removals.

use bytes::Bytes;
use holdfast_types::{Calendar, Digest, ErrorCode, Fault, Keep, Millis};
use object_store::path::Path;
use std::collections::BTreeSet;

use crate::layout;
use crate::store::CollectionStore;

/// The first line of a record of retention.
const RETENTION_HEAD: &str = "holdfast-retention 1";
/// The whole record of a chain that was taken up.
const TAKEN_UP_BODY: &[u8] = b"holdfast-taken-up 1\n";
/// How often the record of retention is compared and written before that is given up.
const RECORD_ROUNDS: u32 = 8;

/// A chain, and the lineage to which it counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TakenUpChain {
    /// The directory of its full.
    pub full: String,
    /// The lineage of the schedule that took it up.
    pub lineage: Digest,
}

impl CollectionStore {
    /// Records that a chain counts to another lineage.
    ///
    /// # Errors
    /// The store's error.
    pub async fn record_taken_up(&self, chain: &TakenUpChain) -> Result<(), Fault> {
        let at = layout::record(layout::TAKEN_UP, &chain.full, &chain.lineage.to_string());
        let body = vec![Bytes::from_static(TAKEN_UP_BODY)];
        self.default_store().put_once(&at, body).await.map(drop)
    }

    /// Lists the chains that were taken up. A chain appears once for each cluster that did so.
    ///
    /// # Errors
    /// The store's error.
    pub async fn list_taken_up(&self) -> Result<BTreeSet<TakenUpChain>, Fault> {
        let listed = self.list_directory(&Path::from(layout::TAKEN_UP)).await?;
        let chains = listed.objects.iter().filter_map(|object| {
            let (full, name) = layout::read_record(&object.location)?;
            let lineage = name.parse().ok()?;
            Some(TakenUpChain { full, lineage })
        });
        Ok(chains.collect())
    }

    /// Returns the retention that was last recorded for a lineage. A damaged record is none.
    ///
    /// # Errors
    /// The store's error.
    pub async fn read_retention(&self, lineage: Digest) -> Result<Option<Keep>, Fault> {
        let number = self.count_retention_records(lineage).await?;
        self.read_retention_record(lineage, number).await
    }

    /// Records the retention of a lineage, unless that is the recorded one. `current` returns the
    /// retention, or `None` if there is nothing to record any more.
    ///
    /// Several calls may run at once. Each asks `current` after it has read the newest record, and
    /// reads again after it has written. So an earlier retention never remains the newest record.
    ///
    /// # Errors
    /// The store's error, or the retention keeps changing.
    pub async fn record_retention(
        &self,
        lineage: Digest,
        current: impl Fn() -> Option<Keep>,
    ) -> Result<(), Fault> {
        for _ in 0..RECORD_ROUNDS {
            let number = self.count_retention_records(lineage).await?;
            let recorded = self.read_retention_record(lineage, number).await?;
            let Some(keep) = current().filter(|keep| Some(*keep) != recorded) else {
                return Ok(());
            };
            let at = retention_record(lineage, number.saturating_add(1));
            let body = vec![Bytes::from(write_retention(keep))];
            match self.default_store().put_once(&at, body).await {
                Err(fault) if fault.code != ErrorCode::AlreadyExists => return Err(fault),
                _ => {}
            }
        }
        Err(Fault::unavailable("the retention keeps changing"))
    }

    /// Returns the highest number of a lineage's records, or 0.
    async fn count_retention_records(&self, lineage: Digest) -> Result<u64, Fault> {
        let listed = self.list_directory(&Path::from(layout::RETENTION)).await?;
        let prefix = format!("{lineage}_");
        let numbers = listed.objects.iter().filter_map(|object| {
            let name = object.location.filename()?;
            name.strip_prefix(&prefix)?.parse().ok()
        });
        Ok(numbers.max().unwrap_or(0))
    }

    async fn read_retention_record(
        &self,
        lineage: Digest,
        number: u64,
    ) -> Result<Option<Keep>, Fault> {
        if number == 0 {
            return Ok(None);
        }
        let body = self
            .get_parsed(&retention_record(lineage, number), Ok)
            .await?;
        Ok(str::from_utf8(&body).ok().and_then(parse_retention))
    }
}

fn retention_record(lineage: Digest, number: u64) -> Path {
    Path::from(format!("{}/{lineage}_{number}", layout::RETENTION))
}

fn write_retention(keep: Keep) -> String {
    let mut lines = vec![
        RETENTION_HEAD.to_owned(),
        format!("milliseconds {}", keep.age.map_or(0, |age| age.0)),
        format!("fulls {}", keep.fulls.unwrap_or(0)),
    ];
    for (rule, periods) in Calendar::RULES.into_iter().zip(keep.calendar.periods) {
        lines.push(format!("{rule} {periods}"));
    }
    lines.push(format!("sheds {}", keep.calendar.sheds));
    let text = lines.join("\n") + "\n";
    format!("{text}digest {}\n", Digest::of(text.as_bytes()))
}

/// A wrong number would remove backups too early, so only the exact text of a retention counts.
fn parse_retention(text: &str) -> Option<Keep> {
    let value = |name: &str| {
        let mut lines = text.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
    };
    let mut calendar = Calendar {
        sheds: value("sheds")?.parse().ok()?,
        ..Calendar::default()
    };
    for (periods, rule) in calendar.periods.iter_mut().zip(Calendar::RULES) {
        *periods = value(rule)?.parse().ok()?;
    }
    let age: u64 = value("milliseconds")?.parse().ok()?;
    let fulls: u32 = value("fulls")?.parse().ok()?;
    let keep = Keep {
        age: (age > 0).then_some(Millis(age)),
        fulls: (fulls > 0).then_some(fulls),
        calendar,
    };
    (write_retention(keep) == text).then_some(keep)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &str = include_str!("../../../tests/compat/retention-v1.txt");

    #[test]
    fn version_1_is_written_and_read() {
        let keep = Keep {
            age: Some(Millis(1_209_600_000)),
            fulls: None,
            calendar: Calendar {
                periods: [0, 0, 6, 0],
                sheds: true,
            },
        };
        assert_eq!(write_retention(keep), FIXTURE);
        assert_eq!(parse_retention(FIXTURE), Some(keep));
    }

    #[test]
    fn a_changed_record_is_none() {
        assert_eq!(parse_retention(&FIXTURE.replace("12096", "1209")), None);
        assert_eq!(parse_retention(&FIXTURE[..FIXTURE.len() / 2]), None);
    }
}
