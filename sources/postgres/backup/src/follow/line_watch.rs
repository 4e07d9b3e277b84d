//! Remembers the forms of the lines since a layer, and confirms complete points by them.

use holdfast_postgres_layer::catalog::{DatabaseCatalog, RelationEntry, RelationStamp};
use holdfast_postgres_layer::description::Description;
use holdfast_postgres_log::changes::{LineCheck, LineSample, LineSamples};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::pgoutput::Relation;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of samples beyond which only the misfits are kept. Deletions under
/// `REPLICA IDENTITY FULL` have one for each combination of nulls.
const MAX_SAMPLES: usize = 10_000;

/// The number of misfits that a segment passes on. Every segment repeats them until the next layer, and a
/// migration of many tables has thousands. A restore checks the lines itself.
const MAX_STORED_SAMPLES: usize = 50;

/// A follower shares its lines with its maker of points.
pub(crate) type SharedLines = Arc<Mutex<LineWatch>>;

#[derive(Debug, Default)]
pub(crate) struct LineWatch {
    /// Their commits are visible, so every later snapshot sees them.
    pub(crate) samples: LineSamples,
    /// How a restore reads the log for the point that was made last.
    pub(crate) last_point: Arc<LineCheck>,
}

impl LineWatch {
    /// Returns whether a restore can read the lines of the last point, which ends at `end`. The
    /// follower must have read that far.
    pub(super) fn confirms_point(&self, end: WalPosition) -> bool {
        let misfits = self.last_point.find_misfits(&self.samples);
        misfits.iter().all(|misfit| misfit.sample.first >= end)
    }

    /// Lists the samples that do not fit the layer. The next follower needs no others.
    pub(super) fn list_misfits(
        &self,
        base: &DatabaseCatalog,
        now: &Description,
    ) -> Vec<LineSample> {
        let mut check = LineCheck::new(base.end);
        for (entry, _) in list_touched(base, now) {
            check.add(&entry.layout, None);
        }
        let misfits = check.find_misfits(&self.samples).into_iter();
        misfits.map(|misfit| misfit.sample.clone()).collect()
    }

    /// Bounds the memory, and returns those of the misfits that a segment stores.
    pub(super) fn pass_on(&mut self, mut misfits: Vec<LineSample>) -> Vec<LineSample> {
        if self.samples.list().len() > MAX_SAMPLES {
            self.samples = LineSamples::default();
            let kept = misfits.iter().take(MAX_SAMPLES);
            self.samples.add_all(kept.cloned());
        }
        misfits.truncate(MAX_STORED_SAMPLES);
        misfits
    }

    /// Returns the tables that may have had lines under a name that no table has now, each with the end
    /// of those lines. A new owner hides that a table was renamed and renamed back, and a restore would
    /// skip such lines.
    pub(super) fn find_hidden_renames(
        &self,
        base: &DatabaseCatalog,
        now: &Description,
    ) -> BTreeMap<Oid, WalPosition> {
        let excused: Vec<&Layout> = list_touched(base, now)
            .filter(|(entry, stamp)| has_excused_name(&entry.standing, stamp))
            .map(|(entry, _)| &entry.layout)
            .collect();
        let mut ends = BTreeMap::new();
        if excused.is_empty() {
            return ends;
        }
        let names = list_names(base, now);
        for sample in self.samples.list().filter(|own| own.last >= base.end) {
            let Some(line) = sample.decode_description() else {
                continue;
            };
            if !line.is_named() || names.contains(&(&line.schema[..], &line.name[..])) {
                continue;
            }
            for layout in excused.iter().filter(|layout| has_columns(layout, &line)) {
                let end = ends.entry(layout.oid).or_default();
                *end = sample.last.plus(1).max(*end);
            }
        }
        ends
    }
}

/// Lists the tables that the log may continue although their stamps have changed, with the new stamps.
fn list_touched<'a>(
    base: &'a DatabaseCatalog,
    now: &'a Description,
) -> impl Iterator<Item = (&'a RelationEntry, &'a RelationStamp)> {
    base.relations.iter().filter_map(|entry| {
        let stamp = now
            .schema
            .relations
            .get(&entry.layout.oid)?
            .stamp
            .as_ref()?;
        let is_in_log = entry.is_followed() || entry.logs_only_insertions();
        (is_in_log && *stamp != entry.standing).then_some((entry, stamp))
    })
}

fn has_excused_name(then: &RelationStamp, now: &RelationStamp) -> bool {
    let read_xid = |stamp: &RelationStamp| stamp.named.map(|named| named.name_xid);
    read_xid(&then.excuse_harmless_ddl(now)) != read_xid(then)
}

/// Lists the schemas and names of the relations that the layer or the description has.
fn list_names<'a>(
    base: &'a DatabaseCatalog,
    now: &'a Description,
) -> BTreeSet<(&'a [u8], &'a [u8])> {
    let layouts = base.relations.iter().map(|entry| &entry.layout);
    let earlier = layouts.map(|layout| (layout.schema.as_bytes(), layout.name.as_bytes()));
    let relations = now.schema.relations.values();
    let present = relations.map(|relation| (relation.schema.as_bytes(), relation.name.as_bytes()));
    earlier.chain(present).collect()
}

/// Whether a table has all columns that a line names.
fn has_columns(layout: &Layout, line: &Relation) -> bool {
    line.columns.iter().all(|logged| {
        let stored = layout.columns.iter().map(|column| &column.name);
        let mut names = stored.chain(&layout.generated);
        names.any(|name| name.as_bytes() == logged.name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_layer::catalog::from_json;

    #[test]
    fn a_segment_repeats_only_a_few_misfit_lines() {
        let kept = include_str!("../../../../../tests/compat/postgres-misfit-lines-v1.json");
        let samples: Vec<LineSample> = from_json(kept.as_bytes()).expect("samples");
        for (found, stored) in [(3, 3), (1000, MAX_STORED_SAMPLES)] {
            let misfits = vec![samples[0].clone(); found];
            assert_eq!(LineWatch::default().pass_on(misfits).len(), stored);
        }
    }
}
