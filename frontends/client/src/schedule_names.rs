//! Finds schedules by id or label.

use holdfast_proto::v1;
use holdfast_types::{Fault, ScheduledLayer};

use crate::Event;

/// Returns the schedule with this id, or the single schedule or pair with this label.
///
/// # Errors
/// `NotFound` if there is none. `InvalidArgument`, with their ids, if several schedules that are
/// not a pair have the label.
pub fn find_schedules(all: Vec<v1::Schedule>, name: &str) -> Result<Vec<v1::Schedule>, Fault> {
    let id = name.parse::<u64>().ok();
    if let Some(found) = all.iter().find(|schedule| Some(schedule.id) == id) {
        return Ok(vec![found.clone()]);
    }
    let found: Vec<v1::Schedule> = all
        .into_iter()
        .filter(|schedule| schedule.label == name)
        .collect();
    let name = name.escape_debug();
    match found.as_slice() {
        [] => Err(Fault::not_found(format!("there is no schedule {name}"))
            .hint("list the schedules with `holdfast schedule list`")),
        [_] => Ok(found),
        [one, other] if one.partner == other.id => Ok(found),
        several => {
            let ids: Vec<String> = several
                .iter()
                .map(|schedule| schedule.id.to_string())
                .collect();
            Err(Fault::invalid(format!(
                "{} schedules are labelled {name}: {}",
                ids.len(),
                ids.join(", ")
            ))
            .hint("name one by its id"))
        }
    }
}

/// Returns the schedule to run for a pair's label: the incremental one, or the full one while
/// incrementals cannot run.
#[must_use]
pub fn schedule_to_run(pair: &[v1::Schedule]) -> Option<&v1::Schedule> {
    let active = |layer| {
        pair.iter()
            .find(|schedule| schedule.is_active() && schedule.layer() == layer)
    };
    active(ScheduledLayer::Incremental)
        .filter(|schedule| schedule.state_kind != Event::ChainEnded.as_str())
        .or_else(|| active(ScheduledLayer::Full))
        .or(pair.first())
}

/// Names schedules in a message by their labels, wherever a label means the same as the number.
pub(crate) fn show_labels(all: &[v1::Schedule], text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-.".contains(letter);
    let mut shown = text.to_owned();
    for schedule in all {
        let (id, label) = (schedule.id.to_string(), &schedule.label);
        if !text.contains(&id)
            || !label.starts_with(char::is_alphabetic)
            || !label.chars().all(is_plain)
        {
            continue;
        }
        let Ok(pair) = find_schedules(all.to_vec(), label) else {
            continue;
        };
        let runs_other = schedule_to_run(&pair).is_some_and(|own| own.id != schedule.id);
        shown = shown.replace(&format!("{id} ({label})"), label);
        if !(runs_other && text.contains(&format!("schedule run {id}"))) {
            shown = shown.replace(&id, label);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    fn schedule(id: u64, label: &str, partner: u64) -> v1::Schedule {
        v1::Schedule {
            id,
            label: label.to_owned(),
            partner,
            status: "ACTIVE".to_owned(),
            backup_type: if id.is_multiple_of(2) {
                "FULL"
            } else {
                "INCREMENTAL"
            }
            .to_owned(),
            ..v1::Schedule::default()
        }
    }

    fn all() -> Vec<v1::Schedule> {
        vec![
            schedule(7, "nightly", 6),
            schedule(6, "nightly", 7),
            schedule(4, "twice", 0),
            schedule(2, "twice", 0),
            schedule(10, "7", 0),
        ]
    }

    #[test]
    fn schedules_go_by_id_and_by_label() {
        let ids = |name: &str| {
            let found = find_schedules(all(), name)?;
            Ok::<_, Fault>(found.iter().map(|schedule| schedule.id).collect::<Vec<_>>())
        };
        assert_eq!(ids("6"), Ok(vec![6]));
        assert_eq!(ids("7"), Ok(vec![7]), "an id comes before a label");
        assert_eq!(ids("nightly"), Ok(vec![7, 6]));
        let fault = ids("twice").expect_err("two of one label");
        assert!(fault.message.contains("4, 2"), "{fault}");
        assert_eq!(ids("weekly").expect_err("none").code, ErrorCode::NotFound);
    }

    #[test]
    fn a_label_takes_the_place_of_a_number_that_means_the_same() {
        for (text, shown) in [
            (
                "schedule 6 (nightly) is paused",
                "schedule nightly is paused",
            ),
            ("holdfast schedule run 7", "holdfast schedule run nightly"),
            ("holdfast schedule run 6", "holdfast schedule run 6"),
            ("holdfast schedule resume 4", "holdfast schedule resume 4"),
        ] {
            assert_eq!(show_labels(&all(), text), shown);
        }
    }

    #[test]
    fn of_a_pair_the_incrementals_run_unless_they_cannot() {
        let mut pair = find_schedules(all(), "nightly").expect("a pair");
        assert_eq!(schedule_to_run(&pair).map(|schedule| schedule.id), Some(7));
        pair[0].status = "PAUSED".to_owned();
        assert_eq!(schedule_to_run(&pair).map(|schedule| schedule.id), Some(6));
        pair[1].status = "PAUSED".to_owned();
        assert_eq!(schedule_to_run(&pair).map(|schedule| schedule.id), Some(7));
    }
}
