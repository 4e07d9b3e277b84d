//! Finds the transactions whose changes of rows pass a filter.

mod condition;

use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::tuple::Field;
use holdfast_types::Fault;
use holdfast_types::changes::{ChangeKind, RowFilter, TransactionSummary};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use self::condition::{Condition, StepRows};
use crate::availability::Availability::{self, Available, Unavailable};
use crate::chains::JoinedHistory;
use crate::live_database::LiveDatabase;
use crate::stretches::{TableStretch, TableStretches};
use crate::trails::RowStep;
use crate::transaction_test::{ChangedRanges, TransactionTally, TransactionTest};

const PARTLY_FITTING: &str = "it has only some columns of the condition; give each side of the OR by itself, or choose the tables";

/// The transactions of one database whose rows pass a filter.
#[derive(Debug, Default)]
pub struct RowMatches {
    pub commits: BTreeSet<u64>,
    /// The number of their changes that meet the condition, if there is one.
    pub changes: u64,
    /// A note for each table in which some transactions could not be tested.
    pub unread: Vec<String>,
    /// A message, if the filter fits none of the changed tables.
    pub misfit: Option<String>,
}

/// The commits of a table that were tested.
#[derive(Default)]
struct TestedTable {
    commits: Vec<Range<WalPosition>>,
    /// Why the other commits were not tested, if a specific reason is known.
    why: Option<String>,
    unread: TransactionTally,
}

impl RowStep {
    fn kind(&self) -> ChangeKind {
        match (&self.old, &self.new) {
            _ if self.is_truncation => ChangeKind::Truncate,
            (None, _) => ChangeKind::Insert,
            (_, None) => ChangeKind::Delete,
            _ => ChangeKind::Update,
        }
    }

    /// Whether this step is an update that changes one of the columns at `places`.
    fn changes_any(&self, places: &[usize]) -> bool {
        self.old
            .as_ref()
            .zip(self.new.as_ref())
            .is_some_and(|(old, new)| {
                let mut fields = old.row.fields().zip(new.row.fields()).enumerate();
                fields.any(|(place, (old, new))| {
                    old != new && new != Field::Unchanged && places.contains(&place)
                })
            })
    }
}

fn find_columns(rows: &RowFilter, layout: &Layout) -> Vec<usize> {
    let places = 0..layout.columns.len();
    places
        .filter(|place| rows.columns.contains(&layout.columns[*place].name))
        .collect()
}

/// Gives the columns of a layout the names that they have in another one of its table.
fn rename_columns(layout: &Layout, other: &Layout) -> Layout {
    let mut renamed = layout.clone();
    let is_taken = |name: &String| layout.columns.iter().any(|column| column.name == *name);
    for column in &mut renamed.columns {
        if let Some((_, own)) = other
            .column(column.attnum)
            .filter(|(_, counterpart)| !is_taken(&counterpart.name))
        {
            column.name.clone_from(&own.name);
        }
    }
    renamed
}

/// Tests the rows of the transactions that pass `test`. A condition needs `server`.
pub async fn find_matches(
    history: &JoinedHistory<'_>,
    test: &TransactionTest<'_>,
    server: Option<LiveDatabase<'_>>,
) -> Result<RowMatches, Fault> {
    let rows = &test.filter.rows;
    let mut ranges = ChangedRanges::default();
    let mut names = BTreeSet::new();
    let mut note = |transaction: TransactionSummary| {
        ranges.add(&transaction);
        names.extend(
            transaction
                .tables
                .into_keys()
                .filter(|name| test.tables.may_select(name)),
        );
    };
    test.pass_all(history, &mut note).await?;
    let mut search = RowSearch {
        test,
        condition: Condition::open(history.last(), server, &rows.condition).await?,
        commits: BTreeSet::new(),
        changes: 0,
    };
    let mut tested = BTreeMap::new();
    for name in &names {
        let table = Box::pin(search.test_table(history, name, ranges.0.get(name))).await?;
        if let Some(table) = table {
            tested.insert(name.clone(), table);
        }
    }
    let needs_update = !rows.columns.is_empty()
        || search
            .condition
            .as_ref()
            .is_some_and(Condition::needs_old_row);
    let mut count_unread = |transaction: TransactionSummary| {
        for (name, counts) in &transaction.tables {
            let Some(table) = tested.get_mut(name) else {
                continue;
            };
            let is_read = transaction.commit.is_some_and(|commit| {
                search.commits.contains(&commit)
                    || table
                        .commits
                        .iter()
                        .any(|range| range.contains(&WalPosition(commit)))
            });
            let may_pass = !needs_update || counts.updated > 0 || transaction.commit.is_none();
            if may_pass && !is_read {
                table.unread.add(&transaction);
            }
        }
    };
    test.pass_all(history, &mut count_unread).await?;
    let misfit = (tested.is_empty() && !names.is_empty()).then(|| {
        let objection = search.condition.and_then(|condition| condition.objection);
        let lack = || {
            format!(
                "no changed table has a column {}",
                rows.columns.join(" or ")
            )
        };
        objection.map_or_else(lack, |objection| objection.message)
    });
    let unread = tested
        .into_iter()
        .filter(|(_, table)| table.unread.count > 0);
    let unread = unread.map(|(name, table)| {
        let why = table
            .why
            .as_deref()
            .unwrap_or("it was altered at about that time, or the log lacks its rows");
        format!(
            "the rows of {name} could not be tested in {}: {why}",
            table.unread
        )
    });
    Ok(RowMatches {
        commits: search.commits,
        changes: search.changes,
        unread: unread.collect(),
        misfit,
    })
}

struct RowSearch<'a> {
    test: &'a TransactionTest<'a>,
    condition: Option<Condition>,
    commits: BTreeSet<u64>,
    /// See [`RowMatches::changes`].
    changes: u64,
}

impl RowSearch<'_> {
    /// Returns `None` if the table never had the columns that the filter names.
    async fn test_table(
        &mut self,
        history: &JoinedHistory<'_>,
        name: &str,
        commits: Option<&Range<WalPosition>>,
    ) -> Result<Option<TestedTable>, Fault> {
        let named = history
            .list_layouts()
            .filter(|layout| layout.display_name() == name);
        let oids: BTreeSet<_> = named.map(|layout| layout.oid).collect();
        let mut tested = TestedTable::default();
        let mut fits = oids.is_empty();
        for oid in oids {
            let mut stretches = Vec::new();
            if let Some(commits) = commits {
                stretches = TableStretches::find(history, oid, commits).await?.0;
            }
            let layouts = history.list_layouts().filter(|layout| layout.oid == oid);
            let mut layouts: Vec<_> = layouts
                .chain(stretches.iter().map(TableStretch::layout))
                .collect();
            layouts.dedup_by_key(|layout| &layout.columns);
            let fits_partly = layouts.iter().any(|layout| self.may_fit_partly(layout));
            let Some(fitting) = self.find_fitting(layouts).await? else {
                if fits_partly {
                    fits = true;
                    tested.why = Some(PARTLY_FITTING.to_owned());
                }
                continue;
            };
            fits = true;
            for stretch in &stretches {
                let renamed = rename_columns(stretch.layout(), fitting);
                let may_pass = self.condition.is_some() && self.has_columns(&renamed);
                let outcome = match self.find_fitting(vec![&renamed, stretch.layout()]).await? {
                    Some(layout) => self.test_stretch(stretch, layout).await?,
                    None if may_pass => {
                        Unavailable("it lacked a column that the condition names".to_owned())
                    }
                    None => Available(()),
                };
                match outcome {
                    Available(()) => tested.commits.push(stretch.commits.clone()),
                    Unavailable(why) => tested.why = Some(why),
                }
            }
        }
        Ok(fits.then_some(tested))
    }

    /// Returns the last of some layouts that has the columns which the filter names.
    async fn find_fitting<'l>(
        &mut self,
        layouts: Vec<&'l Layout>,
    ) -> Result<Option<&'l Layout>, Fault> {
        for layout in layouts.into_iter().rev() {
            if self.fits(layout).await? {
                return Ok(Some(layout));
            }
        }
        Ok(None)
    }

    /// Whether a layout has one of the changed columns that the filter asks for, if it asks for any.
    fn has_columns(&self, layout: &Layout) -> bool {
        let rows = &self.test.filter.rows;
        rows.columns.is_empty() || !find_columns(rows, layout).is_empty()
    }

    fn may_fit_partly(&self, layout: &Layout) -> bool {
        let condition = self.condition.as_ref();
        self.has_columns(layout)
            && condition.is_some_and(|condition| condition.may_fit_partly(layout))
    }

    async fn fits(&mut self, layout: &Layout) -> Result<bool, Fault> {
        if !self.has_columns(layout) {
            return Ok(false);
        }
        match &mut self.condition {
            Some(condition) => condition.fits(layout).await,
            None => Ok(true),
        }
    }

    /// Adds the commits of a stretch whose rows pass the filter.
    async fn test_stretch(
        &mut self,
        stretch: &TableStretch<'_>,
        layout: &Layout,
    ) -> Result<Availability<()>, Fault> {
        let columns = find_columns(&self.test.filter.rows, layout);
        let needs_old_row = self
            .condition
            .as_ref()
            .is_some_and(Condition::needs_old_row);
        if (needs_old_row || !columns.is_empty()) && layout.is_multiset() {
            return Ok(Unavailable(
                "it has no key that would connect an old row with the new one".to_owned(),
            ));
        }
        let trails = match stretch.read(Arc::new(|_| true)).await? {
            Available(trails) => trails,
            Unavailable(why) => return Ok(Unavailable(why)),
        };
        let mut kinds: Vec<_> = ChangeKind::ALL
            .into_iter()
            .filter(|kind| self.test.counts(*kind))
            .collect();
        if layout.is_multiset() && self.test.counts(ChangeKind::Update) {
            kinds.push(ChangeKind::Insert);
        }
        // Only an update has an old row. For any other change, the old values would be nulls, which meet some
        // conditions by accident.
        kinds.retain(|kind| !needs_old_row || *kind == ChangeKind::Update);
        let named = match &self.condition {
            Some(condition) => Some(Box::pin(condition.choose_values(stretch, layout)).await?),
            None => None,
        };
        let scratch = stretch.history.chain.scratch_dirs.take().await?;
        let testing = move |scratch| {
            let mut commits = BTreeSet::new();
            let mut rows = named
                .map(|values| StepRows::new(&scratch, values))
                .transpose()?;
            trails.pass_steps(&mut |step| {
                if kinds.contains(&step.kind())
                    && (columns.is_empty() || step.changes_any(&columns))
                {
                    match &mut rows {
                        Some(rows) => rows.add(&step)?,
                        None => {
                            commits.insert(step.position.commit.0);
                        }
                    }
                }
                Ok(())
            })?;
            Ok((commits, rows))
        };
        let (mut commits, rows) = scratch.blocking(testing).await?;
        if let Some((condition, rows)) = self.condition.as_ref().zip(rows) {
            let counts = match Box::pin(condition.select(layout, rows)).await? {
                Available(counts) => counts,
                Unavailable(why) => return Ok(Unavailable(why)),
            };
            self.changes += counts.values().sum::<u64>();
            commits = counts.into_keys().collect();
        }
        self.commits.append(&mut commits);
        Ok(Available(()))
    }
}
