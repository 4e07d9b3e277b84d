//! Identifies the owners of the replication slots on a member. A chain may need a slot that is
//! currently idle, and only the ledger records that.

use holdfast_ledger::{HoldRecord, Ledger};
use holdfast_types::check::CheckFinding;
use holdfast_types::{ByteCount, HoldId};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The prefix with which a finding in a member's report names a slot.
const SLOT: &str = CheckFinding::SLOT;
/// The name prefix of Holdfast's slots.
const OWN: &str = "holdfast_";

/// For slots that this cluster needs, replaces the advice to drop them with their owner. Slots that
/// belong to none of its holds become findings. A report in another format is returned unchanged.
pub(super) fn name_holders(report: String, holder: impl Fn(HoldId) -> Option<String>) -> String {
    if !report.contains(OWN) {
        return report;
    }
    let Ok(mut check) = serde_json::from_str::<Value>(&report) else {
        return report;
    };
    let holder = |slot: &str| hold_of(slot).and_then(&holder);
    let is_unknown = |slot: &mut Value| {
        let name = slot["name"].as_str();
        name.is_some_and(|name| holder(name).is_none())
    };
    let mut foreign: Vec<Value> = Vec::new();
    if let Some(holds) = check.get_mut("holds").and_then(Value::as_array_mut) {
        let slots = holds.extract_if(.., is_unknown);
        foreign.extend(slots.map(|slot| foreign_slot(&slot)));
    }
    if let Some(findings) = check.get_mut("findings").and_then(Value::as_array_mut) {
        // A slot that retains much WAL already has a finding.
        findings.retain(|finding| {
            foreign
                .iter()
                .all(|slot| slot["object"] != finding["object"])
        });
        for finding in findings.iter_mut() {
            let object = finding["object"].as_str();
            let slot = object.and_then(|object| object.strip_prefix(SLOT));
            if let (Some(holder), Some(remedy)) =
                (slot.and_then(&holder), finding.get_mut("remedy"))
            {
                *remedy = holder.into();
            }
        }
        findings.extend(foreign);
    }
    check.to_string()
}

/// Builds the finding for a slot that belongs to no hold of this cluster.
fn foreign_slot(slot: &Value) -> Value {
    let text = |field: &str| slot[field].as_str().unwrap_or_default();
    let name = text("name");
    let database = text("database");
    let kept = ByteCount(slot["wal_retained_bytes"].as_u64().unwrap_or_default());
    // The slot's name is the publication's name followed by the database's number.
    let publication = name.rsplit_once('_').map_or(name, |(name, _)| name);
    json!({
        "object": format!("{SLOT}{name}"),
        "level": "handled",
        "what": format!("this cluster does not use the slot, which retains {kept} of WAL on the server's disk"),
        "remedy": format!(
            "unless another cluster needs it, run this in database {database}: SELECT pg_drop_replication_slot('{name}'); DROP PUBLICATION IF EXISTS {publication};"
        ),
    })
}

/// Returns whether a slot belongs to no hold of this cluster.
pub(crate) fn is_foreign(ledger: &Ledger, slot: &str) -> bool {
    let holder = hold_of(slot).and_then(|hold| holder_of(ledger, hold));
    holder.is_none()
}

/// Returns the hold that a slot belongs to. The slot's name ends with the numbers of the hold and
/// of the database.
fn hold_of(slot: &str) -> Option<HoldId> {
    let (name, _database) = slot.strip_prefix(OWN)?.rsplit_once('_')?;
    name.rsplit('_').next()?.parse().ok()
}

/// Describes a hold's owner, and warns against dropping its slots by hand. Returns `None` if this
/// cluster does not know the hold.
pub(super) fn holder_of(ledger: &Ledger, hold: HoldId) -> Option<String> {
    let releasing = || "it is being released: wait for a moment".to_owned();
    let Some(hold) = ledger.hold(hold) else {
        let mut former = ledger.former_holds();
        return former.any(|record| record.hold == hold).then(releasing);
    };
    if hold.releasing.is_some() {
        return Some(releasing());
    }
    let Some(chain) = &hold.chain else {
        return Some(format!("held by job {}; do not drop it", hold.job));
    };
    let labels = labels_of(ledger, hold, &chain.collection);
    Some(if labels.is_empty() {
        format!(
            "held by the chain {} in {}; to release it: holdfast hold remove {}",
            chain.layer.full, chain.collection, hold.id
        )
    } else {
        format!("held by schedule {}; do not drop it", labels.join(", "))
    })
}

/// Returns the labels of the schedules that extend a hold's chain.
fn labels_of(ledger: &Ledger, hold: &HoldRecord, collection: &str) -> Vec<String> {
    let schedules = ledger.schedules().filter(|schedule| {
        let template = &schedule.template;
        template.source == hold.source && template.collection == collection
    });
    let labels: BTreeSet<String> = schedules.map(|schedule| schedule.label.clone()).collect();
    labels.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_that_is_needed_is_not_to_be_dropped() {
        let finding = |slot: &str| {
            format!(r#"{{"object":"replication slot {slot}","what":"w","remedy":"drop it"}}"#)
        };
        let report = |slots: &[&str]| {
            let findings: Vec<String> = slots.iter().map(|slot| finding(slot)).collect();
            format!(r#"{{"server":"s","findings":[{}]}}"#, findings.join(","))
        };
        let holder = |hold: HoldId| (hold == HoldId(77)).then(|| "held".to_owned());
        let slots = ["holdfast_a_b_77_5", "holdfast_a_b_78_5", "theirs", "x_77_5"];
        let named = name_holders(report(&slots), holder);
        let named: Value = serde_json::from_str(&named).expect("JSON");
        let remedies: Vec<&str> = named["findings"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|finding| finding["remedy"].as_str())
            .collect();
        assert_eq!(remedies, ["held", "drop it", "drop it", "drop it"]);
        for other in ["", "{}", "replication slot", r#"{"server":"s"}"#] {
            assert_eq!(name_holders(other.to_owned(), holder), other);
        }
    }

    #[test]
    fn a_slot_of_no_hold_is_told_with_the_statement_that_drops_it() {
        let report = json!({
            "findings": [{"object": "replication slot holdfast_a_78_5", "what": "large", "remedy": null}],
            "holds": [
                {"name": "holdfast_a_77_5"},
                {"name": "holdfast_a_78_5", "database": "shop", "wal_retained_bytes": 12 << 20},
            ],
        });
        let holder = |hold: HoldId| (hold == HoldId(77)).then(|| "held".to_owned());
        let named = name_holders(report.to_string(), holder);
        let named: Value = serde_json::from_str(&named).expect("JSON");
        assert_eq!(named["holds"], json!([{"name": "holdfast_a_77_5"}]));
        let findings = named["findings"].as_array().expect("findings");
        let [finding] = findings.as_slice() else {
            panic!("{findings:?}");
        };
        let has = |field: &str, text: &str| {
            finding[field]
                .as_str()
                .is_some_and(|value| value.contains(text))
        };
        assert!(has("what", "retains 12.0 MiB of WAL"), "{finding}");
        assert!(
            has(
                "remedy",
                "pg_drop_replication_slot('holdfast_a_78_5'); DROP PUBLICATION IF EXISTS holdfast_a_78;"
            ),
            "{finding}"
        );
    }
}
