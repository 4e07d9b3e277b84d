//! Compares the choice of a point with a model of a server, whose WAL grows by one each second.

use holdfast_types::{DatabaseSummary, Epoch, JobId, SourceKind};
use proptest::prelude::*;

use super::super::fixtures::{at, full, incremental, relation, sealed};
use super::*;
use crate::{Layer, LayerRelation};

/// The server's time at which the full's first database ends, in seconds.
const FIRST: u64 = 1000;

/// One backup of the model.
#[derive(Debug, Clone)]
struct Backup {
    /// The time since the previous backup.
    pause: u64,
    /// How long it waits for its snapshot, after it has read the clock.
    wait: u64,
    history: bool,
}

#[derive(Debug, Clone)]
struct Model {
    backups: Vec<Backup>,
    databases: u64,
    /// How far the coordinator's clock is ahead.
    skew: u64,
    /// How long the log goes on after the last backup.
    tail: u64,
    /// The number of a segment that is lost, counted from the end.
    lost: Option<usize>,
}

fn models() -> impl Strategy<Value = Model> {
    let backup = (8..20u64, 0..6u64, any::<bool>());
    let backup = backup.prop_map(|(pause, wait, history)| Backup {
        pause,
        wait,
        history,
    });
    let backups = prop::collection::vec(backup, 1..4);
    let skew = prop_oneof![Just(0), 1..150u64];
    (backups, 1..3u64, skew, 0..12u64, any::<Option<u8>>()).prop_map(
        |(backups, databases, skew, tail, lost)| Model {
            backups,
            databases,
            skew,
            tail,
            lost: lost.map(|lost| usize::from(lost % 16)),
        },
    )
}

impl Model {
    /// Returns the time at which each backup's first database ends, and its position.
    fn ends(&self) -> Vec<(u64, u64)> {
        let mut time = FIRST - self.backups[0].pause;
        let end = |backup: &Backup| {
            time += backup.pause;
            (time, time + backup.wait)
        };
        self.backups.iter().map(end).collect()
    }

    fn chain(&self) -> Chain {
        let (mut layers, mut plain): (Vec<Layer>, Option<Layer>) = (Vec::new(), None);
        for (backup, (time, position)) in self.backups.iter().zip(self.ends()) {
            // Each database ends a second after the previous one.
            let name = time + self.skew.max(self.databases - 1);
            let next = plain.map_or_else(|| full(name), |parent| incremental(&parent, name));
            let mut layer = next.clone();
            plain = Some(next);
            let manifest = &mut layer.manifest;
            if let (Some(parent), Some(previous)) = (&mut manifest.parent, layers.last()) {
                parent.manifest = previous.digest;
                manifest.members[0].window.after = Some(previous.manifest.members[0].window.upto);
            }
            manifest.kind = SourceKind::Postgres;
            manifest.history = backup.history && !layers.is_empty();
            let member = &mut manifest.members[0];
            member.window.upto = Lsn::at(position).into();
            member.complete_until = Some(at(time));
            member.relations = (1..=self.databases).map(database).collect();
            for (held, second) in member.relations.iter_mut().zip(position..) {
                let summary = DatabaseSummary {
                    taken_at: Some(at(second).wall),
                    ..DatabaseSummary::default()
                };
                let mut definition = Vec::new();
                summary.append_to(&mut definition);
                held.relation.definition = definition;
            }
            layers.push(sealed(layer));
        }
        Chain::assemble(layers).expect("a chain")
    }

    /// Returns one segment for each second since the full.
    fn segments(&self) -> Vec<SegmentId> {
        let ends = self.ends();
        let first = ends[0].1;
        let last = ends[ends.len() - 1].1;
        let segment = |start: u64| SegmentId {
            start,
            end: start + 1,
            until: at(start + 1).wall,
            timeline: 1,
            job: JobId(1),
            epoch: Epoch(1),
            sequence: 0,
        };
        let mut segments: Vec<_> = (first..last + self.tail).map(segment).collect();
        if let Some(place) = self
            .lost
            .and_then(|from_end| segments.len().checked_sub(from_end + 1))
        {
            segments.remove(place);
        }
        segments
    }

    fn runs(&self, chain: &Chain, request: &PointRequest) -> Vec<DatabaseRun> {
        let Some(base) = chain.log_base(request) else {
            return Vec::new();
        };
        let member = &base.members[0];
        let (start, logs) = base.logs_of(member).expect("a log");
        let run = |(id, name)| {
            let mut run = DatabaseRun::new(member.name.clone(), id, name, start, self.segments());
            let ended = base
                .history_until()
                .wall
                .plus(Millis(1000 * (self.databases - 1)));
            run.follows_layer = run.until().is_some_and(|until| until > ended);
            run
        };
        logs.into_iter().map(run).collect()
    }
}

fn database(id: u64) -> LayerRelation {
    let mut held = relation(id, "shop.orders", 0, None);
    held.relation.name = holdfast_types::TableName::of_database(format!("d{id}").as_str());
    held.relation.created_at = Lsn::ZERO.into();
    held
}

proptest! {
    #[test]
    fn a_time_gets_the_segment_that_contains_it(model in models(), second in FIRST - 3..FIRST + 70) {
        let chain = model.chain();
        let request = PointRequest::Time(at(second));
        let chosen = chain.choose_point(&request, &model.runs(&chain, &request));
        let is_named = chain.all_layers().any(|layer| [layer.manifest.end, layer.manifest.ended_by()].contains(&at(second)));
        let segments = model.segments();
        let own = segments.iter().find(|id| id.until == at(second).wall);
        let ends = model.ends();
        let last_position = ends[ends.len() - 1].1;
        match chosen {
            Ok(chosen) if is_named => prop_assert!(chosen.segments.is_empty()),
            Ok(chosen) if chosen.segments.is_empty() => {
                // The layer that ends then, or the first later one if it has history.
                let place = ends.iter().position(|(time, _)| *time >= second).expect("a layer");
                prop_assert!(ends[place].0 == second || place > 0 && model.backups[place].history);
                prop_assert_eq!(chosen.base.layers.len(), place + 1);
            }
            Ok(chosen) => {
                prop_assert_eq!(chosen.at, at(second).into());
                for (_, _, segment) in &chosen.segments {
                    prop_assert!(own.is_none_or(|own| own == segment), "{segment:?}");
                }
            }
            Err(fault) => {
                prop_assert_eq!(fault.code, ErrorCode::NotCovered);
                let is_collected = own.is_some() && second <= last_position + model.tail;
                prop_assert!(!(is_named || is_collected && model.lost.is_none()), "{fault}");
            }
        }
    }

    #[test]
    fn latest_is_the_newest_state_or_names_what_it_misses(model in models()) {
        let chain = model.chain();
        let request = PointRequest::Latest;
        let runs = model.runs(&chain, &request);
        let chosen = chain.choose_point(&request, &runs).expect("a point");
        let (time, position) = *model.ends().last().expect("a layer");
        let ended = at(time + model.databases - 1).wall;
        let reached = if chosen.segments.is_empty() {
ended.max(at(position).wall)
} else {
chosen.at.time().expect("a time")
};
        prop_assert!(reached >= ended, "older than the newest layer");
        let newest = model.segments().last().map_or(ended, |last| last.until);
        let is_reported = !describe_unreachable_log(&runs, reached).is_empty();
        prop_assert_eq!(is_reported, reached < newest);
    }

    #[test]
    fn latest_of_one_database_does_not_wait_for_the_end_of_another(model in models()) {
        let chain = model.chain();
        let request = PointRequest::Latest;
        let mut run = model.runs(&chain, &request).swap_remove(0);
        run.follows_layer = false;
        let (_, position) = *model.ends().last().expect("a layer");
        if let Some(until) = run.until().filter(|until| *until > at(position).wall) {
            let chosen = chain.choose_point(&request, &[run]).expect("a point");
            prop_assert_eq!(chosen.at.time(), Some(until));
        }
    }

    #[test]
    fn a_time_in_a_listing_or_a_hint_can_be_restored(model in models(), second in FIRST - 3..FIRST + 70) {
        let chain = model.chain();
        let hint = chain.resolve_as_of(Some(at(second))).err().and_then(|fault| fault.hint);
        let listed = chain.restorable().join(" ") + " " + &hint.unwrap_or_default();
        // A window's start, after the parenthesis, is exclusive.
        let words = listed.split([' ', ']', ';']).filter_map(|word| word.parse::<Timestamp>().ok());
        for time in words {
            let request = PointRequest::Time(Hlc::at(time));
            let chosen = chain.choose_point(&request, &model.runs(&chain, &request));
            prop_assert!(chosen.is_ok(), "{time} of {listed}");
        }
    }
}

#[test]
fn a_database_without_a_log_is_named_if_the_others_go_on() {
    let backup = Backup {
        pause: 10,
        wait: 0,
        history: false,
    };
    let model = Model {
        backups: vec![backup],
        databases: 2,
        skew: 0,
        tail: 10,
        lost: None,
    };
    let chain = model.chain();
    let request = PointRequest::Latest;
    let mut runs = model.runs(&chain, &request);
    runs[1].segments.clear();
    let chosen = chain.choose_point(&request, &runs).expect("the full");
    assert_eq!(chosen.at, at(FIRST + 1).into());
    let named = describe_unreachable_log(&runs, at(FIRST + 1).wall).concat();
    assert!(named.contains("no collected log of database d2"), "{named}");
}

#[test]
fn a_database_is_named_if_its_log_ends_long_after_it_and_before_another() {
    let backup = Backup {
        pause: 10,
        wait: 0,
        history: false,
    };
    let model = Model {
        backups: vec![backup],
        databases: 50,
        skew: 0,
        tail: 40,
        lost: None,
    };
    let chain = model.chain();
    let request = PointRequest::Latest;
    let runs = model.runs(&chain, &request);
    let chosen = chain.choose_point(&request, &runs).expect("the full");
    assert!(chosen.segments.is_empty());
    let full = chain.log_base(&request).expect("the full");
    let named = full.describe_passed_log(&runs).unwrap_or_default();
    assert!(named.contains("d1 "), "{named}");
    assert!(full.describe_passed_log(&runs[20..]).is_some());
    assert_eq!(full.describe_passed_log(&runs[40..]), None);
}

#[test]
fn a_hole_after_the_backup_is_named_although_the_clock_was_ahead() {
    let backup = Backup {
        pause: 10,
        wait: 0,
        history: false,
    };
    let model = Model {
        backups: vec![backup],
        databases: 2,
        skew: 90,
        tail: 8,
        lost: None,
    };
    let chain = model.chain();
    let full = chain.log_base(&PointRequest::Latest).expect("the full");
    let run = model.runs(&chain, &PointRequest::Latest).remove(0);
    let later = run.segments[3..].to_vec();
    let cut = DatabaseRun::new(run.member, run.database, &run.name, run.start, later);
    let named = full.describe_passed_log(&[cut]).unwrap_or_default();
    assert!(named.contains("is missing"), "{named}");
}
