//! Pins, which keep a chain from expiring.
//!
//! Pinning and unpinning each add a numbered record, so that both work in a store that refuses
//! removals. The highest number counts.

use bytes::Bytes;
use holdfast_types::{Fault, Timestamp};
use object_store::path::Path;
use std::collections::BTreeMap;

use crate::layout;
use crate::store::CollectionStore;

/// The first line of a record.
const HEAD: &str = "holdfast-pin 1";

/// A record of a chain's pins.
struct PinRecord {
    number: u64,
    is_pin: bool,
    at: Path,
}

impl CollectionStore {
    async fn list_last_pin_records(&self) -> Result<BTreeMap<String, PinRecord>, Fault> {
        let read = |at: Path| {
            let (full, name) = layout::read_record(&at)?;
            let (number, kind) = name
                .split_once('.')
                .filter(|(_, kind)| ["pin", "unpin"].contains(kind))?;
            Some((
                full,
                PinRecord {
                    number: number.parse().ok()?,
                    is_pin: kind == "pin",
                    at,
                },
            ))
        };
        let listed = self
            .list_directory(&Path::from(layout::PINS))
            .await?
            .objects;
        let mut records = Vec::from_iter(listed.into_iter().filter_map(|meta| read(meta.location)));
        // Of two that were written at once, the pin counts.
        records.sort_by_key(|(_, record)| (record.number, record.is_pin));
        Ok(records.into_iter().collect())
    }

    /// Returns the pinned chains, each with the reason.
    ///
    /// # Errors
    /// The store's error.
    pub async fn pins(&self) -> Result<BTreeMap<String, String>, Fault> {
        let mut pins = BTreeMap::new();
        for (full, record) in self
            .list_last_pin_records()
            .await?
            .into_iter()
            .filter(|(_, it)| it.is_pin)
        {
            // A damaged pin still counts.
            let body = self.get_parsed(&record.at, Ok).await?;
            let body = String::from_utf8_lossy(&body);
            let reason = body.lines().find_map(|line| line.strip_prefix("reason "));
            pins.insert(full, reason.unwrap_or("its record is damaged").to_owned());
        }
        Ok(pins)
    }

    /// Pins a chain for a reason of one line, or unpins it.
    ///
    /// # Errors
    /// The store's error.
    pub async fn set_pin(
        &self,
        full: &str,
        reason: Option<&str>,
        now: Timestamp,
    ) -> Result<(), Fault> {
        let last = self.list_last_pin_records().await?.remove(full);
        let number = last.map_or(1, |it| it.number.saturating_add(1));
        let kind = if reason.is_some() { "pin" } else { "unpin" };
        let at = layout::record(layout::PINS, full, &format!("{number}.{kind}"));
        let body = format!("{HEAD}\nat {now}\nreason {}\n", reason.unwrap_or_default());
        self.default_store()
            .put_once(&at, vec![Bytes::from(body)])
            .await
            .map(drop)
    }
}
