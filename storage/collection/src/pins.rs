//! Pins, which keep a chain from expiring.
//!
//! Pinning and unpinning each add a numbered record, so that both work in a store that refuses
//! removals. The highest number counts.

use bytes::Bytes;
use holdfast_types::{Fault, LossAlarm, Timestamp};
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
    /// Lists the records of each chain. The last one counts.
    async fn list_pin_records(&self) -> Result<BTreeMap<String, Vec<PinRecord>>, Fault> {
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
        let mut records: Vec<_> = listed
            .into_iter()
            .filter_map(|meta| read(meta.location))
            .collect();
        // Of two that were written at once, the pin counts.
        records.sort_by_key(|(_, record)| (record.number, record.is_pin));
        let mut chains: BTreeMap<String, Vec<PinRecord>> = BTreeMap::new();
        for (full, record) in records {
            chains.entry(full).or_default().push(record);
        }
        Ok(chains)
    }

    /// Returns the pinned chains, each with the reason.
    ///
    /// # Errors
    /// The store's error.
    pub async fn pins(&self) -> Result<BTreeMap<String, String>, Fault> {
        let mut pins = BTreeMap::new();
        for (full, records) in self.list_pin_records().await? {
            let Some(record) = records.last().filter(|record| record.is_pin) else {
                continue;
            };
            // A damaged pin still counts.
            let body = self.get_parsed(&record.at, Ok).await?;
            let body = String::from_utf8_lossy(&body);
            let reason = body.lines().find_map(|line| line.strip_prefix("reason "));
            pins.insert(full, reason.unwrap_or("its record is damaged").to_owned());
        }
        Ok(pins)
    }

    /// Returns the losses that nobody has confirmed, each with the chain that has the last state before it.
    ///
    /// # Errors
    /// The store's error.
    pub async fn loss_alarms(&self) -> Result<Vec<(String, LossAlarm)>, Fault> {
        let pins = self.pins().await?.into_iter();
        Ok(pins
            .filter_map(|(full, reason)| Some((full, LossAlarm::of_pin(&reason)?)))
            .collect())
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
        let records = self.list_pin_records().await?.remove(full);
        let body = format!("{HEAD}\nat {now}\nreason {}\n", reason.unwrap_or_default());
        let earlier = records.unwrap_or_default();
        self.add_pin_record(full, &earlier, reason.is_some(), body.into())
            .await
    }

    async fn add_pin_record(
        &self,
        full: &str,
        earlier: &[PinRecord],
        is_pin: bool,
        body: Bytes,
    ) -> Result<(), Fault> {
        let number = earlier
            .last()
            .map_or(1, |record| record.number.saturating_add(1));
        let kind = if is_pin { "pin" } else { "unpin" };
        let at = layout::record(layout::PINS, full, &format!("{number}.{kind}"));
        self.default_store().put_once(&at, vec![body]).await?;
        Ok(())
    }

    async fn read_pin_records(&self, records: &[PinRecord]) -> Result<Vec<Bytes>, Fault> {
        let mut bodies = Vec::new();
        for record in records {
            bodies.push(self.get_parsed(&record.at, Ok).await?);
        }
        Ok(bodies)
    }

    /// Passes each pin on to a copy, and its end too. Each is passed on once, so the copy can unpin
    /// a chain. A pin that was set in the copy stays.
    ///
    /// # Errors
    /// A store's error.
    pub async fn copy_pins_to(&self, target: &Self) -> Result<(), Fault> {
        let target = target.numbered_after(self);
        let mut copied_chains = target.list_pin_records().await?;
        for (full, records) in self.list_pin_records().await? {
            let copied = copied_chains.remove(&full).unwrap_or_default();
            let bodies = self.read_pin_records(&records).await?;
            let copied_bodies = target.read_pin_records(&copied).await?;
            let Some((last, body)) = records.last().zip(bodies.last()) else {
                continue;
            };
            let is_due = if copied.last().is_some_and(|record| record.is_pin) {
                copied_bodies
                    .last()
                    .is_some_and(|body| bodies.contains(body))
            } else {
                last.is_pin
            };
            if is_due && !copied_bodies.contains(body) {
                target
                    .add_pin_record(&full, &copied, last.is_pin, body.clone())
                    .await?;
            }
        }
        Ok(())
    }
}
