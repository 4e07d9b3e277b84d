//! Finds the restorable instants and the layers that they need, as in CockroachDB.

use holdfast_types::{ErrorCode, Fault, Hlc, Position};
use std::cmp::Ordering;

use super::{Chain, Layer, show};
use crate::manifest::Manifest;

/// An instant, and the layers that it is restored from.
#[derive(Debug, Clone, PartialEq)]
pub struct RestorePoint<'chain> {
    /// The position to restore: an instant, or an LSN in one member's log.
    pub at: Position,
    /// The layers, oldest first.
    pub layers: Vec<&'chain Layer>,
}

impl Chain {
    /// Finds the layers needed to restore an instant, or the end of the chain for `None`.
    ///
    /// An instant without a logical counter also matches a layer that ends within that microsecond.
    ///
    /// # Errors
    /// `NotCovered`, with the nearest restorable instants.
    pub fn resolve_as_of(&self, as_of: Option<Hlc>) -> Result<RestorePoint<'_>, Fault> {
        let Some(asked) = as_of.or_else(|| self.last().map(|layer| layer.manifest.end)) else {
            return Err(super::no_layer());
        };
        let within = || {
            self.links.iter().position(|link| {
                let manifest = &link.layer.manifest;
                let after = self.history_start(manifest, Manifest::history_until);
                let is_inside = after.is_some_and(|after| after < asked) && asked < manifest.end;
                is_inside && asked <= manifest.history_until()
            })
        };
        // The time at which a layer's only database ended, if the layer is named after another.
        let own_end = || {
            let mut layers = self.all_layers().map(|layer| &layer.manifest);
            let end = layers.find(|layer| layer.ended_by() == asked)?.end;
            Some((self.nearest_at(end)?, end))
        };
        let named = || {
            let mut ends = self.links.iter().map(|link| link.layer.manifest.end);
            let end = ends.find(|end| asked.logical == 0 && end.wall == asked.wall)?;
            Some((self.nearest_at(end)?, end))
        };
        let exact = self.nearest_at(asked).map(|place| (place, asked));
        let found = (exact.or_else(own_end))
            .or_else(|| Some((within()?, asked)))
            .or_else(named);
        match found {
            Some((place, at)) => Ok(self.point(place, at.into())),
            None => Err(Self::not_covered_by(std::slice::from_ref(self), asked)),
        }
    }

    /// Returns the time after which a layer has history. `end_of` gives the end of its parent.
    fn history_start(&self, layer: &Manifest, end_of: fn(&Manifest) -> Hlc) -> Option<Hlc> {
        let after = layer.history_after()?;
        let parent = self.all_layers().find(|layer| layer.manifest.end == after);
        Some(parent.map_or(after, |parent| end_of(&parent.manifest)))
    }

    /// Returns the restore point for a position in the layer with the given index.
    pub(super) fn point(&self, place: usize, at: Position) -> RestorePoint<'_> {
        RestorePoint {
            at,
            layers: self
                .way(place, |link| link.shortest)
                .into_iter()
                .filter_map(|place| self.links.get(place).map(|link| &link.layer))
                .collect(),
        }
    }

    /// Builds the error for an instant that none of a source's `chains` covers. The error lists the
    /// nearest covered instants.
    #[must_use]
    pub fn not_covered_by(chains: &[Self], asked: Hlc) -> Fault {
        let layers = || chains.iter().flat_map(Self::all_layers);
        let is_around = |layer: &&Layer| {
            let manifest = &layer.manifest;
            let has_past = manifest.revision_start.is_some();
            manifest.end > asked && manifest.start().map_or(has_past, |start| start < asked)
        };
        let is_earlier = layers().all(|layer| asked < layer.manifest.end);
        let nearest = nearest(layers(), asked);
        let around = layers().filter(is_around);
        let reason = match around.min_by_key(|layer| layer.manifest.end) {
            None if is_earlier => {
                "no backup covers that time: the time precedes the oldest backup, and any older \
                 backups have expired"
                    .to_owned()
            }
            None => "no backup covers that time".to_owned(),
            Some(layer) => match layer.manifest.history_after() {
                Some(after) if after < asked => format!(
                    "the backup around that time has not read all its data up to that time: it ended between {} and {}",
                    show(layer.manifest.history_until()),
                    show(layer.manifest.end)
                ),
                Some(after) => format!(
                    "the history of the backup around that time starts at {}",
                    show(after)
                ),
                None => format!(
                    "the backup around that time was taken without revision_history, so only its end is restorable; {nearest}"
                ),
            },
        };
        let is_later = layers().all(|layer| layer.manifest.end < asked);
        let later = if is_later && layers().next().is_some() {
            "; a new incremental WITH revision_history would cover the time since then"
        } else {
            ""
        };
        let mut broken = chains.iter().flat_map(Self::broken);
        let unusable = match broken.next() {
            None => String::new(),
            Some((path, _)) => format!("; the backup {path} cannot be used"),
        };
        Fault::new(
            ErrorCode::NotCovered,
            format!("cannot restore as of {}: {reason}", show(asked)),
        )
        .hint(format!(
            "restore as_of another time: {nearest}{unusable}{later}"
        ))
    }

    /// Returns the instants that the main line can restore, in AS OF syntax: the layers' ends, and
    /// windows `(after, until]` where there is history.
    #[must_use]
    pub fn restorable(&self) -> Vec<String> {
        let spelled = |at: Hlc| match at.logical {
            0 => at.wall.to_string(),
            _ => at.to_string(),
        };
        let mut windows = Vec::new();
        for manifest in self.layers().map(|layer| &layer.manifest) {
            let until = manifest.history_until();
            match self.history_start(manifest, Manifest::ended_by) {
                Some(after) if after < until => {
                    windows.push(format!("({}, {}]", spelled(after), spelled(until)));
                    if until < manifest.end {
                        windows.push(spelled(manifest.end));
                    }
                }
                _ => windows.push(spelled(manifest.end)),
            }
        }
        windows
    }
}

/// Describes the nearest ends of layers, or of their histories, before and after an instant.
fn nearest<'a>(layers: impl Iterator<Item = &'a Layer>, asked: Hlc) -> String {
    let (mut before, mut after): (Option<Hlc>, Option<Hlc>) = (None, None);
    for manifest in layers.map(|layer| &layer.manifest) {
        let until = manifest.history_until();
        // Inside a log-based layer, only the tables that the log has can be restored.
        let history = manifest.history_after();
        let history = history.filter(|after| *after < until && !manifest.kind.is_logged());
        for end in std::iter::once(manifest.end).chain(history.map(|_| until)) {
            match end.cmp(&asked) {
                Ordering::Less => before = before.max(Some(end)),
                Ordering::Greater => after = Some(after.map_or(end, |other| other.min(end))),
                Ordering::Equal => {}
            }
        }
    }
    match (before, after) {
        (Some(before), Some(after)) => format!(
            "nearest backup times are {} or {}",
            show(before),
            show(after)
        ),
        (Some(only), None) | (None, Some(only)) => {
            format!("nearest backup time is {}", show(only))
        }
        (None, None) => "there are no backup times".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, full, incremental, sealed, with_history};
    use super::*;

    /// Ends at 10 (plain full), 20 (plain), 30 (history), 40 (history since 35), 50 (plain).
    fn chain() -> Chain {
        let base = full(10);
        let plain = incremental(&base, 20);
        let history = with_history(incremental(&plain, 30), None);
        let late = with_history(incremental(&history, 40), Some(35));
        let last = incremental(&late, 50);
        Chain::assemble(vec![base, plain, history, late, last]).expect("a chain")
    }

    #[test]
    fn covered_instants_resolve_to_the_layers_up_to_theirs() {
        let chain = chain();
        let cases = [
            (None, at(50), 5),
            (Some(at(50)), at(50), 5),
            // An end is restorable without history. The first incremental starts at the full's end.
            (Some(at(10)), at(10), 1),
            (Some(at(20)), at(20), 2),
            // Inside history.
            (Some(at(20).next()), at(20).next(), 3),
            (Some(at(25)), at(25), 3),
            (Some(at(30)), at(30), 3),
            (Some(at(35).next()), at(35).next(), 4),
            (Some(at(39)), at(39), 4),
            (Some(at(40)), at(40), 4),
        ];
        for (asked, expected, layers) in cases {
            let point = chain.resolve_as_of(asked).expect("covered");
            assert_eq!(
                (point.at, point.layers.len()),
                (expected.into(), layers),
                "{asked:?}"
            );
        }
    }

    #[test]
    fn every_other_instant_is_refused_with_the_nearest_ones() {
        let chain = chain();
        let cases = [
            // Strictly inside a layer without history.
            (
                at(15),
                "without revision_history",
                "nearest backup times are",
            ),
            (
                at(45),
                "without revision_history",
                "nearest backup times are",
            ),
            // At or before the revision start.
            (
                at(35),
                "around that time starts at",
                "nearest backup times are",
            ),
            (
                at(31),
                "around that time starts at",
                "nearest backup times are",
            ),
            // After the last end, and before everything.
            (
                at(5),
                "precedes the oldest backup",
                "nearest backup time is",
            ),
            (
                at(50).next(),
                "no backup covers that time",
                "nearest backup time is",
            ),
            (
                at(60),
                "no backup covers that time",
                "nearest backup time is",
            ),
            (
                Hlc::ZERO,
                "no backup covers that time",
                "nearest backup time is",
            ),
        ];
        for (asked, reason, hint) in cases {
            let fault = chain.resolve_as_of(Some(asked)).expect_err(reason);
            assert_eq!(fault.code, ErrorCode::NotCovered);
            assert!(fault.message.starts_with("cannot restore as of"), "{fault}");
            assert!(fault.message.contains(reason), "{asked}: {fault}");
            let shown = fault.hint.expect("a hint");
            assert!(shown.contains(hint), "{asked}: {shown}");
        }
    }

    #[test]
    fn the_nearest_times_are_those_of_all_chains() {
        let later = Chain::assemble(vec![full(80)]).expect("a chain");
        let fault = Chain::not_covered_by(&[later, chain()], at(60));
        let hint = fault.hint.expect("a hint");
        for end in [50, 80] {
            assert!(hint.contains(&at(end).wall.to_string()), "{hint}");
        }
    }

    #[test]
    fn the_nearest_times_are_shown_so_that_they_can_be_used() {
        let fault = chain().resolve_as_of(Some(at(15))).expect_err("inside");
        for end in [10, 20] {
            assert!(fault.message.contains(&at(end).wall.to_string()), "{fault}");
        }
    }

    #[test]
    fn a_full_with_history_is_restorable_after_its_revision_start() {
        let chain = Chain::assemble(vec![with_history(full(10), Some(6))]).expect("a chain");
        let point = chain.resolve_as_of(Some(at(7))).expect("covered");
        assert_eq!(point.at, at(7).into());
        let fault = chain.resolve_as_of(Some(at(6))).expect_err("at the start");
        assert!(
            fault.message.contains("around that time starts at"),
            "{fault}"
        );
    }

    #[test]
    fn a_time_names_the_layer_that_ends_within_its_microsecond() {
        let mut base = full(10);
        base.manifest.end.logical = 3;
        base.manifest.members[0].window.upto = base.manifest.end.into();
        let chain = Chain::assemble(vec![sealed(base)]).expect("a chain");
        let point = chain
            .resolve_as_of(Some(at(10)))
            .expect("named by its time");
        let end = Hlc {
            logical: 3,
            ..at(10)
        };
        assert_eq!(point.at, end.into());
    }

    #[test]
    fn where_databases_end_one_after_another_the_time_between_is_no_instant() {
        let base = full(10);
        let mut late = with_history(incremental(&base, 30), None);
        late.manifest.kind = holdfast_types::SourceKind::Postgres;
        let mut base = base;
        base.manifest.kind = late.manifest.kind;
        for (layer, upto) in [(&mut base, 7u64), (&mut late, 9)] {
            let member = &mut layer.manifest.members[0];
            let place = |lsn| holdfast_types::Lsn::at(lsn).into();
            member.window.after = (upto == 9).then(|| place(7));
            member.window.upto = place(upto);
            member.complete_until = Some(at(upto * 3));
            for held in &mut member.relations {
                held.relation.created_at = place(0);
            }
        }
        let base = sealed(base);
        if let Some(parent) = &mut late.manifest.parent {
            parent.manifest = base.digest;
        }
        let chain = Chain::assemble(vec![base, sealed(late)]).expect("a chain");
        let asked = |second: u64| chain.resolve_as_of(Some(at(second)));
        for (second, layers) in [(10, 1), (11, 2), (27, 2), (30, 2)] {
            let point = asked(second).expect("covered");
            assert_eq!((point.at, point.layers.len()), (at(second).into(), layers));
        }
        let fault = asked(28).expect_err("one database is not that far");
        assert_eq!(fault.code, ErrorCode::NotCovered);
        assert!(fault.message.contains("it ended between"), "{fault}");
        let hint = fault.hint.expect("a hint");
        for way_out in [10, 30] {
            assert!(hint.contains(&at(way_out).wall.to_string()), "{hint}");
        }
        // A full without history restores only one instant, regardless of when its databases ended.
        assert!(asked(9).is_err());
        let shown = |second: u64| at(second).wall.to_string();
        let window = format!("({}, {}]", shown(10), shown(27));
        assert_eq!(chain.restorable(), [shown(10), window, shown(30)]);
    }

    #[test]
    fn a_side_line_stays_restorable() {
        let base = full(10);
        let short = incremental(&base, 20);
        let long = incremental(&base, 25);
        let chain = Chain::assemble(vec![base, short, long]).expect("a chain");
        assert_eq!(
            chain
                .resolve_as_of(Some(at(20)))
                .expect("covered")
                .layers
                .len(),
            2
        );
        assert_eq!(
            chain.resolve_as_of(None).expect("covered").at,
            at(25).into()
        );
    }

    #[test]
    fn a_broken_layer_is_named_to_those_who_need_it() {
        let base = full(10);
        let one = incremental(&base, 20);
        let two = incremental(&one, 30);
        let path = two.manifest.path.to_string();
        let chain = Chain::assemble(vec![base, two]).expect("a chain");
        assert_eq!(
            chain.resolve_as_of(None).expect("the full").at,
            at(10).into()
        );
        let fault = chain.resolve_as_of(Some(at(30))).expect_err("broken");
        assert!(fault.hint.expect("a hint").contains(&path));
    }
}
