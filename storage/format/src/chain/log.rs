//! Finds the restorable positions in a member's log, and the layers that they need.

use holdfast_types::{ALL_DATABASES, ErrorCode, Fault, Lsn, MemberName, Position, RelationId};

use super::{Chain, RestorePoint};
use crate::manifest::{Manifest, ManifestMember};

/// The range of a member's log in one layer. `start` is `None` for a full. The layer has everything
/// committed before `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LogRange {
    start: Option<Lsn>,
    end: Lsn,
    /// Whether every position in the range is restorable, not only the end.
    history: bool,
}

/// Returns the LSN after the last transaction within a bound. Bounds are inclusive, and layers hold
/// whole transactions.
fn behind(bound: Position) -> Option<Lsn> {
    match bound {
        Position::Lsn(lsn) if lsn.ordinal == 0 => Some(lsn),
        Position::Lsn(lsn) => Some(Lsn::at(lsn.lsn.saturating_add(1))),
        _ => None,
    }
}

impl LogRange {
    fn of(manifest: &Manifest, member: &ManifestMember) -> Option<Self> {
        Some(Self {
            start: member.window.after.and_then(behind),
            end: behind(member.window.upto)?,
            history: manifest.history,
        })
    }

    fn holds(self, place: Lsn) -> bool {
        self.history && self.start.is_some_and(|start| start <= place) && place <= self.end
    }
}

impl ManifestMember {
    /// Returns the position in the member's log before which the layer has every commit, or `None`
    /// if the source has no log.
    #[must_use]
    pub fn log_end(&self) -> Option<u64> {
        behind(self.window.upto).map(|end| end.lsn)
    }
}

impl Manifest {
    /// Returns the position at which a member's collected logs continue this layer, and the number
    /// and name of each log. `None` if the layer has nothing of the member.
    #[must_use]
    pub fn logs_of<'a>(
        &self,
        member: &'a ManifestMember,
    ) -> Option<(u64, Vec<(RelationId, &'a str)>)> {
        if !self.kind.is_logged() {
            return Some((self.end.wall.as_micros(), vec![ALL_DATABASES]));
        }
        let databases = member.databases();
        let logs = databases.map(|database| (database.id, database.name.database.as_str()));
        Some((member.log_end()?, logs.collect()))
    }
}

fn log_range(manifest: &Manifest, member: &MemberName) -> Option<LogRange> {
    let found = manifest.members.iter().find(|held| held.name == *member);
    found.and_then(|held| LogRange::of(manifest, held))
}

impl Chain {
    /// Finds the layers needed to restore everything that a member committed before an LSN.
    ///
    /// In a layer, each database of a server ends at its own LSN. This uses the end of the first
    /// database, and leaves the others to the layers' catalog files.
    ///
    /// # Errors
    /// `NotFound` if no layer has the member. `InvalidArgument` if the source has no log.
    /// `NotCovered`, with the restorable positions, if no layer covers the LSN.
    pub fn resolve_log(&self, member: &MemberName, place: Lsn) -> Result<RestorePoint<'_>, Fault> {
        if !self.newest_is_logged() {
            return Err(Fault::invalid(format!(
                "{place} is a log position, but the backup's source has no log"
            ))
            .hint("restore as_of a time instead"));
        }
        let stretches = || {
            let links = self.links.iter().enumerate();
            links.filter_map(|(at, link)| Some((at, log_range(&link.layer.manifest, member)?)))
        };
        if stretches().next().is_none() {
            return Err(Fault::not_found(format!(
                "the backup has no member {member}"
            )));
        }
        let exact = || stretches().filter(|(_, log_range)| log_range.end == place);
        // Prefer a layer with history: the member's other databases end later, and only history can
        // cut them at this position.
        let found = exact()
            .find(|(_, log_range)| log_range.history)
            .or_else(|| exact().next())
            .or_else(|| stretches().find(|(_, log_range)| log_range.holds(place)));
        match found {
            Some((at, _)) => Ok(self.point(at, place.into())),
            None => Err(Fault::new(
                ErrorCode::NotCovered,
                format!("cannot restore to position {place}: no backup with history covers that position"),
            )
            .hint(format!(
                "member {member} can be restored to: {}",
                self.restorable_log(member).join(", ")
            ))),
        }
    }

    fn newest_is_logged(&self) -> bool {
        self.last()
            .is_some_and(|layer| layer.manifest.kind.is_logged())
    }

    /// Returns the positions in a member's log that the main line can restore: the layers' ends,
    /// and ranges `[from, to]` where there is history. Empty if the source has no log.
    #[must_use]
    pub fn restorable_log(&self, member: &MemberName) -> Vec<String> {
        let stretches = self
            .layers()
            .filter_map(|layer| log_range(&layer.manifest, member));
        stretches
            .map(|log_range| match log_range.start {
                Some(start) if log_range.history && start < log_range.end => {
                    format!("[{start}, {}]", log_range.end)
                }
                _ => log_range.end.to_string(),
            })
            .collect()
    }

    /// Returns the members of the newest layer.
    pub fn members(&self) -> impl Iterator<Item = &MemberName> {
        let newest = self.last().into_iter();
        newest.flat_map(|layer| layer.manifest.members.iter().map(|member| &member.name))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Layer;
    use super::super::fixtures::{at, full, incremental, sealed, with_history};
    use super::*;
    use holdfast_types::{LayerPath, SourceKind, Target, incremental_subdir};

    const END: u32 = u32::MAX;

    fn upto(lsn: u64) -> Position {
        Position::Lsn(Lsn { lsn, ordinal: END })
    }

    /// A full that ends before 0/A, a layer with history before 0/14, and one without before 0/1E.
    fn layers() -> Vec<Layer> {
        let base = full(10);
        let history = with_history(incremental(&base, 20), None);
        let plain = incremental(&history, 30);
        let mut layers = [base, history, plain];
        let mut before = None;
        for (layer, lsn) in layers.iter_mut().zip([9, 19, 29]) {
            layer.manifest.kind = SourceKind::Postgres;
            let member = &mut layer.manifest.members[0];
            member.window.after = before;
            member.window.upto = upto(lsn);
            member.complete_until = Some(at(lsn + 1));
            for held in &mut member.relations {
                held.relation.created_at = Lsn::ZERO.into();
            }
            before = Some(upto(lsn));
        }
        let mut parent = None;
        let layers = layers.into_iter().map(|mut layer| {
            if let (Some(link), Some(digest)) = (&mut layer.manifest.parent, parent) {
                link.manifest = digest;
            }
            let layer = sealed(layer);
            parent = Some(layer.digest);
            layer
        });
        layers.collect()
    }

    fn chain() -> Chain {
        Chain::assemble(layers()).expect("a chain")
    }

    fn member(chain: &Chain) -> MemberName {
        chain.members().next().expect("a member").clone()
    }

    #[test]
    fn places_in_a_history_and_ends_resolve_to_the_layers_up_to_theirs() {
        let chain = chain();
        let member = member(&chain);
        // An end resolves to the older layer. Anything that begins there belongs to the next.
        for (place, layers) in [(10, 1), (11, 2), (19, 2), (20, 2), (30, 3)] {
            let place = Lsn::at(place);
            let plan = chain
                .choose_point(&crate::PointRequest::Lsn(member.clone(), place), &[])
                .and_then(|point| chain.plan_point(&point, &Target::Source))
                .expect("covered");
            assert_eq!((plan.at, plan.layers.len()), (place.into(), layers));
            assert_eq!(plan.members.len(), 1);
        }
        assert_eq!(
            chain.restorable_log(&member),
            ["0/A", "[0/A, 0/14]", "0/1E"]
        );
    }

    #[test]
    fn a_merged_layer_stands_for_its_originals_but_where_they_have_history() {
        let mut layers = layers();
        let [_, second, last] = layers.as_slice() else {
            panic!("three layers");
        };
        let mut merged = last.clone();
        merged.manifest.parent = second.manifest.parent.clone();
        merged.manifest.members[0].window.after = second.manifest.members[0].window.after;
        let subdir = incremental_subdir(at(10).wall, at(30).wall);
        merged.manifest.path = LayerPath::incremental(last.manifest.path.full.clone(), subdir);
        layers.push(sealed(merged));
        let chain = Chain::assemble(layers).expect("a chain");
        chain.check_contiguous().expect("sound");
        let newest = chain.resolve_as_of(None).expect("an end");
        assert_eq!(newest.layers.len(), 2, "the full, and what was merged");
        let member = member(&chain);
        for (place, count) in [(10, 1), (15, 2), (20, 2)] {
            let point = chain.resolve_log(&member, Lsn::at(place));
            assert_eq!(point.expect("covered").layers.len(), count, "{place}");
        }
        assert_eq!(
            chain.restorable_log(&member),
            ["0/A", "[0/A, 0/14]", "0/1E"]
        );
    }

    #[test]
    fn other_places_are_refused_with_those_that_can_be_had() {
        let chain = chain();
        let member = member(&chain);
        for place in [0, 9, 21, 29, 31] {
            let fault = chain
                .resolve_log(&member, Lsn::at(place))
                .expect_err("not covered");
            assert_eq!(fault.code, ErrorCode::NotCovered);
            let hint = fault.hint.expect("a hint");
            assert!(hint.contains("[0/A, 0/14]"), "{hint}");
        }
        let other = "elsewhere".parse().expect("a name");
        let fault = chain
            .resolve_log(&other, Lsn::at(10))
            .expect_err("no member");
        assert_eq!(fault.code, ErrorCode::NotFound);
    }

    #[test]
    fn a_source_without_a_log_has_no_places_in_one() {
        let chain = Chain::assemble(vec![full(10)]).expect("a chain");
        let member = member(&chain);
        let fault = chain.resolve_log(&member, Lsn::at(10)).expect_err("no log");
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
        assert!(chain.restorable_log(&member).is_empty());
    }
}
