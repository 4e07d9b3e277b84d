//! Locates a moment within a database's newest layer.

use holdfast_postgres_layer::catalog::{CommitTimes, DatabaseCatalog, end_after};
use holdfast_postgres_layer::lineage::{LayerCatalog, broken};
use holdfast_postgres_log::changes::TimeCut;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_source::LayerReader;
use holdfast_types::{Fault, Position, Timestamp};

/// The position of a restore point in a database's newest layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InstantPosition {
    /// At the layer's end, or at a point with the same state.
    End,
    /// Inside the layer's history. The commits before this LSN are restored.
    Inside(WalPosition),
    /// Not covered by the layer, with the reason.
    Outside(String),
}

impl InstantPosition {
    /// Locates `as_of`. The absence of later commits in the change log does not prove that it
    /// equals the end, because definitions and tables without a key are not logged.
    pub async fn of(
        as_of: Option<Position>,
        layers: &[LayerCatalog],
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let newest = layers.last().ok_or_else(|| broken("it has no layers"))?;
        let (Some(as_of), catalog) = (as_of, &newest.catalog) else {
            return Ok(Self::End);
        };
        let is_end = match as_of {
            Position::Hlc(at) => at.wall >= catalog.ended_at,
            other => end_after(other)? == catalog.end,
        };
        if is_end {
            return Ok(Self::End);
        }
        if !catalog.history {
            let is_new = !catalog.continues && newest.layer > 0;
            return Ok(Self::Outside(if is_new {
                "created between two backups".to_owned()
            } else {
                format!(
                    "the backup from {} to {} has no history, so only its end can be restored",
                    catalog.start, catalog.end
                )
            }));
        }
        let upto = match as_of {
            Position::Hlc(at) => {
                let times = &catalog.commit_times;
                let (commit, cut) = first_after(newest.layer, times, at.wall, layer_reader).await?;
                if let Some(undated) = cut.undated() {
                    return Ok(Self::Outside(describe_undated(
                        *undated.start(),
                        cut.latest(),
                    )));
                }
                commit.unwrap_or(catalog.end)
            }
            other => end_after(other)?,
        };
        if upto < catalog.start || upto > catalog.end {
            return Ok(Self::Outside(format!(
                "the backup's history covers {} to {}",
                catalog.start, catalog.end
            )));
        }
        let before = before(layers)?;
        let is_still =
            has_no_commits_between(&before.catalog, catalog) && catalog.mismatches.is_empty();
        Ok(match seen_after(as_of, &before.catalog) {
            None if is_still => Self::End,
            _ => Self::Inside(upto),
        })
    }
}

/// Removes the layers that a database does not need for a time. The databases of a layer end one
/// after another, so an earlier layer may already reach the time.
pub fn trim_to(time: Timestamp, layers: &mut Vec<LayerCatalog>) {
    while before(layers).is_ok_and(|before| time <= before.catalog.ended_at) {
        layers.pop();
    }
}

/// Returns the parent of the newest layer. A layer with history always has one.
pub fn before(layers: &[LayerCatalog]) -> Result<&LayerCatalog, Fault> {
    match layers {
        [.., before, _] => Ok(before),
        _ => Err(broken("a layer with history has no parent")),
    }
}

/// Whether nothing was committed on the whole server between the ends of two layers.
fn has_no_commits_between(before: &DatabaseCatalog, now: &DatabaseCatalog) -> bool {
    let snapshot = |catalog: &DatabaseCatalog| {
        let definitions = catalog.definitions.as_ref();
        definitions.map(|definition| definition.snapshot.clone())
    };
    snapshot(before).is_some() && snapshot(before) == snapshot(now)
}

/// Returns the time of the previous layer's final snapshot, if it is later than `as_of`. That layer
/// may then contain commits after `as_of`, and the change log reveals only their rows.
pub fn seen_after(as_of: Position, before: &DatabaseCatalog) -> Option<Timestamp> {
    let seen = before.definitions.as_ref()?.taken_at;
    matches!(as_of, Position::Hlc(at) if at.wall < seen).then_some(seen)
}

fn describe_undated(first: WalPosition, before: Timestamp) -> String {
    let time = if before == Timestamp::default() {
        String::new()
    } else {
        format!(", at {before},")
    };
    format!(
        "it applied replicated transactions around that time, and their local times are not recorded; \
         the state before them{time} is at LSN {first}"
    )
}

/// Returns the first commit that is later than `instant`. Neither it nor any following commit is
/// restored. The cut shows whether the commits before it are certainly earlier.
async fn first_after(
    layer: usize,
    times: &[CommitTimes],
    instant: Timestamp,
    layer_reader: &dyn LayerReader,
) -> Result<(Option<WalPosition>, TimeCut), Fault> {
    let earlier = times
        .iter()
        .take_while(|part| part.latest <= instant)
        .enumerate();
    // Start at the last local commit before the instant, because replicated ones may follow it.
    let dated = earlier.filter(|(_, part)| part.latest > Timestamp::default());
    let first = dated.last().map_or(0, |(place, _)| place);
    let mut cut = TimeCut::new(instant);
    for part in times.iter().skip(first) {
        let bytes = layer_reader.blob(layer, &part.object).await?;
        for (commit, time) in CommitTimes::decode(&bytes) {
            if !cut.take(commit, time) {
                return Ok((Some(commit), cut));
            }
        }
        if part.latest > instant {
            return Err(broken("its commit times are inconsistent"));
        }
    }
    Ok((None, cut))
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use bytes::{BufMut, Bytes, BytesMut};
    use futures::StreamExt;
    use futures::stream::{self, BoxStream};
    use holdfast_source::{RowBatch, TupleBlock};
    use holdfast_types::{Hlc, KeyRange, RelationId};
    use std::collections::BTreeMap;

    struct Blobs(BTreeMap<String, Bytes>);

    #[async_trait]
    impl LayerReader for Blobs {
        fn layers(&self) -> usize {
            1
        }

        async fn catalogs(&self, _layer: usize) -> Result<Vec<Bytes>, Fault> {
            Ok(Vec::new())
        }

        async fn blob(&self, _layer: usize, name: &str) -> Result<Bytes, Fault> {
            let blob = self.0.get(name).cloned();
            blob.ok_or_else(|| broken("no such object"))
        }

        async fn objects(&self, _layer: usize, _: RelationId) -> Result<Vec<String>, Fault> {
            Ok(Vec::new())
        }

        fn tuples(&self, _: usize, _: &str) -> BoxStream<'static, Result<TupleBlock, Fault>> {
            stream::empty().boxed()
        }

        fn rows(
            &self,
            _layer: usize,
            _names: &[String],
            _range: KeyRange,
        ) -> BoxStream<'static, Result<RowBatch, Fault>> {
            stream::empty().boxed()
        }

        fn numbered_rows(
            &self,
            _layer: usize,
            _name: &str,
            _range: KeyRange,
        ) -> BoxStream<'static, Result<(u32, TupleBlock), Fault>> {
            stream::empty().boxed()
        }
    }

    /// A commit record may follow one with a later time, even one in the previous object. Nothing
    /// after the first later commit is restored.
    #[tokio::test]
    async fn commits_of_inverted_times_end_before_the_first_later_one() {
        let parts: [&[(u64, u64)]; 3] = [
            &[(100, 10), (101, 30), (102, 20)],
            &[(103, 25), (104, 15)],
            &[(105, 40), (106, 35)],
        ];
        let mut blobs = BTreeMap::new();
        let mut times = Vec::new();
        for (number, commits) in parts.into_iter().enumerate() {
            let mut bytes = BytesMut::new();
            for (lsn, time) in commits {
                bytes.put_u64(*lsn);
                bytes.put_u64(*time);
            }
            blobs.insert(number.to_string(), bytes.freeze());
            times.push(CommitTimes {
                object: number.to_string(),
                first: WalPosition(commits[0].0),
                last: WalPosition(commits[commits.len() - 1].0),
                latest: Timestamp::from_micros(
                    commits.iter().map(|commit| commit.1).max().unwrap_or(0),
                ),
            });
        }
        let layer_reader = Blobs(blobs);
        let order: Vec<(u64, u64)> = parts.concat();
        for instant in 0..50 {
            let expected = order.iter().find(|(_, time)| *time > instant);
            let found =
                first_after(0, &times, Timestamp::from_micros(instant), &layer_reader).await;
            assert_eq!(
                found.expect("objects").0,
                expected.map(|commit| WalPosition(commit.0)),
                "{instant}"
            );
        }
    }

    /// Builds a layer from its window, its end time and the transactions that are visible at its
    /// end.
    fn layer(
        number: usize,
        window: (u64, u64),
        ended_at: u64,
        history: bool,
        snapshot: &str,
    ) -> LayerCatalog {
        let facts = serde_json::json!({
            "name": "d", "owner": "o", "tablespace": "t", "allow_connections": true, "connection_limit": -1, "is_template": false,
            "comment": null, "grants": null, "settings": [], "search_path": "", "has_public": true, "extensions": [], "server_major": 15,
            "locale": {
                "encoding": "UTF8", "collate": "C", "ctype": "C", "provider": "c", "locale": null, "icu_rules": null, "version": null
            }
        });
        let catalog = serde_json::json!({
            "version": 1, "system_id": 1, "timeline": 1, "server_version": 150_000, "database": 5, "facts": facts, "hold": null,
            "start": window.0, "end": window.1, "ended_at": ended_at, "continues": number > 0, "history": history, "relations": [],
            "rows": [], "versions": [], "truncations": [], "commit_times": [], "schema": "", "globals": "", "sequences": "", "matviews": [],
            "large_objects": { "count": 0, "descriptions": [], "chunks": [] },
            "definitions": { "taken_at": ended_at + 5, "snapshot": snapshot, "objects": {} }
        });
        LayerCatalog::new(number, serde_json::from_value(catalog).expect("a catalog"))
    }

    #[tokio::test]
    async fn without_a_later_commit_an_instant_is_the_end_only_if_nothing_happened() {
        let at = |time: u64| Some(Position::Hlc(Hlc::at(Timestamp::from_micros(time))));
        let lsn = |place: u64| Some(Position::Lsn(holdfast_types::Lsn::at(place)));
        let layer_reader = Blobs(BTreeMap::new());
        let full = || layer(0, (10, 20), 100, false, "7:7:");
        let busy = [full(), layer(1, (20, 30), 200, true, "9:9:")];
        let idle = [full(), layer(1, (20, 30), 200, true, "7:7:")];
        let plain = [full(), layer(1, (20, 30), 200, false, "9:9:")];
        for (layers, as_of, expected) in [
            (&busy, None, InstantPosition::End),
            (&busy, at(200), InstantPosition::End),
            (&busy, at(150), InstantPosition::Inside(WalPosition(30))),
            (&busy, lsn(30), InstantPosition::End),
            (&busy, lsn(25), InstantPosition::Inside(WalPosition(25))),
            (&idle, at(150), InstantPosition::End),
            (&idle, lsn(25), InstantPosition::End),
            // The previous layer's snapshot was taken later, so it may contain commits after the
            // restore point.
            (&idle, at(102), InstantPosition::Inside(WalPosition(30))),
        ] {
            let found = InstantPosition::of(as_of, layers, &layer_reader).await;
            assert_eq!(found.expect("layers"), expected, "{as_of:?}");
        }
        for (layers, as_of) in [
            (&plain, at(150)),
            (&plain, lsn(25)),
            (&busy, lsn(31)),
            (&busy, lsn(9)),
        ] {
            let found = InstantPosition::of(as_of, layers, &layer_reader)
                .await
                .expect("layers");
            assert!(
                matches!(found, InstantPosition::Outside(_)),
                "{as_of:?}: {found:?}"
            );
        }
    }
}
