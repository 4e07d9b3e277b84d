//! Decides for each planned table whether the log *continues* the table: whether its earlier rows
//! and its logged changes together give the rows of the final snapshot.
//!
//! A logged change, or *line*, can only be read with the table's name, columns, key and types. So a
//! table is *in doubt* if any of those definitions was written in the window, or while one of the
//! window's transactions was open. A table in doubt is read from the server: by a
//! [scan](super::scan) if its older rows are still valid, and otherwise by a copy. Harmless DDL on
//! a large table is [excused](crate::stamps::excuses).
//!
//! A table's *stamp*, in the field `standing`, records the versions of those definitions. A *stray* is a name that
//! has lines in the log, but no table in the final snapshot. So the OID of a stray is 0.

use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_log::carry::can_carry;
use holdfast_postgres_log::fold::NetChanges;
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_schema::{PG_CLASS, system_catalog};
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_types::{Fault, fail_point};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::changes::WindowHistory;
use super::continuation::{Continuation, TableEvents, Trust, judge_continuation};
use super::final_snapshot::DatabaseSnapshot;
use super::fixup::{SnapshotRelation, replaced};
use super::hold_guard::HoldGuard;
use super::multiset_scan::has_few_changes;
use super::parent_chain::ParentChain;
use super::source_database::SourceDatabase;
use super::window::{PlannedRelation, WindowStart};
use crate::plan::LogPlan;
use crate::stamps::excuses::TableSize;

/// A table whose keys and recent rows are read.
#[derive(Debug, Clone)]
pub(super) struct DoubtedTable {
    pub(super) then: Arc<Layout>,
    pub(super) now: Arc<Layout>,
    pub(super) trust: Trust,
    /// Whether an update of a key may be in the log without the old key.
    pub(super) may_hide_keys: bool,
}

/// The planned tables that the log does not simply continue.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// The tables that were dropped, or are copied in full.
    pub(super) replaced: BTreeSet<Oid>,
    pub(super) scanned: Vec<DoubtedTable>,
    /// The tables that the log continues, and that are compared at once because DDL has touched
    /// them.
    pub(super) touched: BTreeSet<Oid>,
    /// The tables that the log continues if the chain's rows [add up](super::balances).
    pub(super) counted: BTreeSet<Oid>,
}

/// Compares the tables at the start of the window with the tables in the final snapshot.
pub(super) struct DoubtFinder<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) window: &'a WindowStart,
    pub(super) guard: &'a HoldGuard<'a>,
    pub(super) chain: &'a ParentChain<'a>,
}

impl DoubtFinder<'_> {
    /// Sorts the planned tables. The tables in `must_copy` are replaced in any case.
    pub(super) async fn find_doubts(
        &self,
        log: &LogPlan,
        must_copy: &BTreeSet<Oid>,
        folded: &NetChanges,
        history: &WindowHistory,
        view: &mut DatabaseSnapshot,
    ) -> Result<Doubts, Fault> {
        let altered = self.find_altered(view);
        let strays = list_stray_names(history, view);
        let excused = self.excuse_large_tables(&altered, history, view).await?;
        let unfit = self.find_unfit(folded, &excused, view);
        let renamed = self.list_renamed(view);
        let now: BTreeMap<_, _> = view
            .relations
            .iter()
            .map(|layout| (layout.oid, layout))
            .collect();
        let is_published = view.stamps.publication == log.publication;
        let mut doubts = Doubts::default();
        let mut candidates = Vec::new();
        for (oid, then) in &self.window.planned {
            if must_copy.contains(oid) {
                doubts.replaced.insert(*oid);
                continue;
            }
            let found = now.get(oid).zip(view.stamps.relations.get(oid));
            let Some((now, seen)) = found else {
                doubts.replaced.insert(*oid);
                continue;
            };
            let stamp = &seen.standing;
            let is_large = excused.contains_key(oid);
            let baseline = excused.get(oid).unwrap_or(&then.standing);
            let truncation = folded.truncated().get(oid);
            let may_hide_keys = stamp.may_hide_key_updates(&then.standing)
                && history.tally(*oid).has_plain_updates
                && truncation.is_none_or(|truncation| truncation.xid != seen.file_node_xid);
            let name = then.layout.name.as_str();
            let has_stray_namesake = strays.contains(name);
            // `history.keyless` has the reshaped tables whose changed keys are not all known. Such a table may
            // still have a key.
            let has_own_lines = is_published
                && stamp.continues(baseline, &then.layout)
                && (!has_stray_namesake || renamed.contains(name))
                && !history.keyless.contains(oid);
            let events = TableEvents {
                has_own_lines,
                is_touched: altered.contains(oid) || has_stray_namesake,
                is_truncated: truncation.is_some(),
                is_unfit: unfit.contains(oid)
                    || is_large && has_unexplained_name(&then.standing, stamp),
                has_same_key_and_types: stamp.can_carry_from(baseline),
                may_hide_keys,
                is_excused: is_large,
                may_have_changed_identity: stamp.may_hide_key_updates(baseline),
            };
            let trust = match judge_continuation(events, self.window.parent.is_some()) {
                Continuation::Certain => continue,
                Continuation::IfBalanced => {
                    doubts.counted.insert(*oid);
                    continue;
                }
                Continuation::Doubted(trust) => trust,
            };
            let table = DoubtedTable {
                then: Arc::clone(&then.layout),
                now: Arc::clone(now),
                trust,
                may_hide_keys,
            };
            let has_usable_form = if then.layout.is_multiset() {
                history.keyless.contains(oid)
                    && then.layout == **now
                    && stamp.has_definition_of(baseline)
                    && truncation.is_none()
            } else {
                !then.standing.key.is_empty()
                    && can_carry(&then.layout, then.standing.last_generated, now)
            };
            // A scan needs the chain's rows, and the truncation may be that of another table with this name.
            let has_doubtful_truncation = truncation.is_some() && trust == Trust::Nothing;
            if has_usable_form && !has_doubtful_truncation && self.can_scan(then, stamp, view) {
                candidates.push(table);
            } else {
                doubts.leave_unscanned(&table);
            }
        }
        let oids: Vec<_> = candidates.iter().map(|table| table.now.oid).collect();
        let sizes = system_catalog::sizes(&self.source.session, &oids).await?;
        for table in candidates {
            let oid = table.now.oid;
            // The sizes lack each table that was locked.
            let size = sizes.get(&oid);
            let is_small =
                size.is_some_and(|(_, bytes)| *bytes <= self.source.member.limits.small_relation);
            let lines = history.tally(oid).lines;
            let is_worth_scanning = if is_small {
                false
            } else if table.now.is_multiset() {
                match self.chain.read().await {
                    Ok(chain) => has_few_changes(&chain.layers, oid, lines),
                    Err(fault) => {
                        self.guard.tolerate(&fault)?;
                        false
                    }
                }
            } else {
                true
            };
            if is_worth_scanning {
                doubts.scanned.push(table);
            } else {
                doubts.leave_unscanned(&table);
            }
        }
        view.sizes.extend(sizes);
        Ok(doubts)
    }

    /// Returns the large tables that DDL has touched, each with its earlier stamp after the excused DDL.
    /// Nothing is excused for a table that may have had lines under another name.
    async fn excuse_large_tables(
        &self,
        altered: &BTreeSet<Oid>,
        history: &WindowHistory,
        view: &DatabaseSnapshot,
    ) -> Result<BTreeMap<Oid, RelationStamp>, Fault> {
        let strays = list_stray_names(history, view);
        let mut touched = Vec::new();
        for (oid, then) in &self.window.planned {
            if let Some(now) = view.stamps.relations.get(oid)
                && (altered.contains(oid) || now.standing != then.standing)
                && !strays.contains(then.layout.name.as_str())
                && !may_have_been_renamed(then, &now.standing, history)
            {
                touched.push(*oid);
            }
        }
        let mut excused = BTreeMap::new();
        for (oid, size) in TableSize::measure(&self.source.session, &touched).await? {
            if size != TableSize::Small {
                let then = &self.window.planned[&oid];
                let now = &view.stamps.relations[&oid].standing;
                excused.insert(oid, size.excuse_ddl(&then.layout, &then.standing, now));
            }
        }
        Ok(excused)
    }

    /// Returns the names of the earlier tables that may have had lines under another schema's name.
    /// Such a table explains the lines in an unknown schema. So other tables with the same name
    /// need only a comparison.
    fn list_renamed(&self, view: &DatabaseSnapshot) -> BTreeSet<&str> {
        let renamed = self.window.planned.iter().filter(|(oid, then)| {
            let now = view.stamps.relations.get(oid);
            now.is_none_or(|now| !now.standing.continues(&then.standing, &then.layout))
        });
        let renamed = renamed.map(|(_, then)| then.layout.name.as_str());
        let copied = self.window.unplanned.iter().filter(|then| {
            let now = view.stamps.relations.get(&then.layout.oid);
            let names = now
                .and_then(|now| now.standing.named)
                .zip(then.standing.named);
            names.is_some_and(|(now, then)| !now.has_name_of(&then))
        });
        renamed
            .chain(copied.map(|then| then.layout.name.as_str()))
            .collect()
    }

    /// Returns the planned tables whose file, columns, key or types were written.
    fn find_unfit(
        &self,
        folded: &NetChanges,
        excused: &BTreeMap<Oid, RelationStamp>,
        view: &DatabaseSnapshot,
    ) -> BTreeSet<Oid> {
        let planned = self.window.planned.iter();
        let layouts = planned
            .clone()
            .map(|(oid, then)| (*oid, Arc::clone(&then.layout)));
        let in_snapshot = view.relations.iter().filter_map(|layout| {
            let in_snapshot = SnapshotRelation {
                layout: Arc::clone(layout),
                file_node_xid: view.stamps.relations.get(&layout.oid)?.file_node_xid,
            };
            Some((layout.oid, in_snapshot))
        });
        let written = planned.filter(|(oid, then)| {
            let now = view.stamps.relations.get(oid);
            let baseline = excused.get(oid).unwrap_or(&then.standing);
            now.is_none_or(|now| !now.standing.has_definition_of(baseline))
        });
        let written = written.map(|(oid, _)| *oid).collect();
        replaced(&layouts.collect(), &in_snapshot.collect(), folded, &written)
    }

    /// Returns the relations that any DDL has touched since the parent layer.
    fn find_altered(&self, view: &DatabaseSnapshot) -> BTreeSet<Oid> {
        let then = self
            .window
            .parent
            .as_ref()
            .and_then(|parent| parent.definitions.as_ref());
        let both = view.definitions.as_ref().zip(then);
        let changed = both.map(|(now, then)| now.changed_since(then));
        let parts = changed.iter().flatten().filter_map(|key| key.parts());
        parts
            .filter(|(catalog, _)| *catalog == PG_CLASS)
            .map(|(_, oid)| oid)
            .collect()
    }

    /// Whether the rows that the parent layer saw still have their transaction ids, and the values
    /// that the chain has of them.
    fn can_scan(
        &self,
        then: &PlannedRelation,
        stamp: &RelationStamp,
        view: &DatabaseSnapshot,
    ) -> bool {
        let before = self
            .window
            .parent
            .as_ref()
            .and_then(|parent| parent.snapshot.as_ref());
        let snapshot = view
            .definitions
            .as_ref()
            .and_then(|definitions| definitions.snapshot.parse::<SnapshotIds>().ok());
        // A row has only the low 32 bits of its transaction id, so the two snapshots must be near each other.
        before
            .zip(snapshot)
            .is_some_and(|(before, now)| now.is_near(before.xmin))
            && stamp.has_types_of(&then.standing)
    }
}

impl Doubts {
    /// Chooses a comparison for a table whose lines are fully trusted, and a copy for any other table.
    fn leave_unscanned(&mut self, table: &DoubtedTable) {
        match table.trust {
            Trust::Whole => self.touched.insert(table.now.oid),
            _ => self.replaced.insert(table.now.oid),
        };
    }
}

/// Whether a table's name or schema was written, and no harmless DDL explains that.
fn has_unexplained_name(then: &RelationStamp, now: &RelationStamp) -> bool {
    let names = now.named.zip(then.excuse_harmless_ddl(now).named);
    names.is_some_and(|(now, then)| !now.has_name_of(&then))
}

/// Whether a table's name was written, and a name that no table has any more had lines with its columns.
fn may_have_been_renamed(
    then: &PlannedRelation,
    now: &RelationStamp,
    history: &WindowHistory,
) -> bool {
    let layout = &then.layout;
    let is_own_column = |name: &String| {
        layout.generated.contains(name) || layout.columns.iter().any(|column| column.name == *name)
    };
    let mut strays = history.unplanned.iter().filter(|table| table.oid == Oid(0));
    let names = now.named.zip(then.standing.named);
    names.is_some_and(|(now, then)| now.name_xid != then.name_xid)
        && strays.any(|stray| stray.columns.iter().flatten().all(is_own_column))
}

/// Returns the names of the tables that had lines in a schema that does not exist. Such a line may be
/// that of any table with this name.
fn list_stray_names<'a>(history: &'a WindowHistory, view: &DatabaseSnapshot) -> BTreeSet<&'a str> {
    if fail_point::is_active("trusts-names") {
        return BTreeSet::new();
    }
    let strays = history.unplanned.iter();
    let strays = strays.filter(|table| table.oid == Oid(0) && !view.has_schema(&table.schema));
    strays.map(|table| table.name.as_str()).collect()
}
