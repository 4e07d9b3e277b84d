//! The rows of one copy: it counts them, accounts for those that stay out, and writes each as its fate says.

use holdfast_postgres_mask::{Blank, Blanks, TableMask};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_state::RowBlock;
use holdfast_types::{Fault, printable};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::binding::{RowValues, TableBinding};
use crate::descriptions::{LinkDoubts, LinkProblem};
use crate::fates::{CopyReason, Fates, RowFate};
use crate::link_map::{Link, LinkId, LinkMap, LinkParent, TableId};
use crate::owners::{Owner, OwnerGraph, RowFacts};
use crate::tables::TableScope;
use crate::vocabulary::{is_log_table, is_personal_column, is_trace_column};

/// How a copy treats values.
#[derive(Debug)]
pub struct CopyOptions {
    pub blanks: Blanks,
    /// Whether the customer's own passwords and tokens stay.
    pub keeps_logins: bool,
}

/// The rows of a table that the walk from the customer did not reach.
#[derive(Debug, Clone, Default)]
pub(crate) struct PassedRows {
    /// Those without any deciding reference.
    pub(crate) parentless: u64,
    /// Those that refer to the customer's rows by a link that does not decide.
    pub(crate) neighbours: BTreeMap<LinkId, u64>,
}

/// The numbers of a table's rows in a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableCounts {
    /// Those of the customer and its people.
    pub own: u64,
    /// Those that are for all customers.
    pub shared: u64,
    /// The other parents that belong to no customer.
    pub needed: u64,
    pub placeholders: u64,
    /// Whether the copy has all rows. They are not counted.
    pub is_whole: bool,
}

impl TableCounts {
    /// Whether the copy has no row of the table.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// The rows of one copy.
#[derive(Debug)]
pub struct CustomerRows {
    graph: OwnerGraph,
    fates: HashMap<RowFacts, RowFate>,
    options: CopyOptions,
    /// One for each table.
    pub counts: Vec<TableCounts>,
    pub problems: Vec<LinkProblem>,
    /// The columns whose secrets, or whose values of strangers, cannot be hidden.
    pub exposed: BTreeSet<String>,
    /// The columns whose secrets are replaced.
    pub blanked: BTreeSet<String>,
    /// The references to strangers that become null, such as `2 of tasks.assignee_id`.
    pub cuts: Vec<String>,
    pub left_out: LeftOut,
}

/// What a copy lacks although it may seem to be the customer's, such as `2 of tasks`.
#[derive(Debug)]
pub struct LeftOut {
    /// The rows of no customer.
    pub ownerless: Vec<String>,
    /// The rows of others that refer to this customer.
    pub neighbours: Vec<String>,
    /// The data of people who have other customers too.
    pub common: Vec<String>,
    /// The rows and columns with the staff's notes.
    pub internal: Vec<String>,
}

impl CustomerRows {
    /// Blocking.
    pub(crate) fn new(
        mut graph: OwnerGraph,
        fates: Fates,
        mut passed: Vec<PassedRows>,
        mut doubts: LinkDoubts,
        options: CopyOptions,
    ) -> Self {
        let map = Arc::clone(&graph.map);
        let begin = |table: TableId| TableCounts {
            is_whole: map.tables.all[table].scope == TableScope::Whole,
            ..TableCounts::default()
        };
        let mut counts: Vec<_> = (0..map.roles.len()).map(begin).collect();
        let mut cuts: BTreeMap<LinkId, u64> = BTreeMap::new();
        let mut different = BTreeSet::new();
        for (row, copies) in std::mem::take(&mut graph.rows) {
            let owner = graph.judge_facts(&row);
            let fate = fates.rows.get(&row);
            let passed = &mut passed[row.table];
            let mut deciding = row
                .references
                .iter()
                .filter(|(link, _)| map.links[*link].decides());
            if map.is_internal(row.table) && fate.is_none() {
                continue;
            } else if owner == Owner::Disputed {
                doubts.add_dispute(&graph.list_votes_of(&row), copies);
            } else if owner == Owner::Another
                && let Some((link, _)) = deciding
                    .clone()
                    .find(|(_, key)| graph.find_owner(graph.key(*key)) == Owner::Customer)
            {
                *passed.neighbours.entry(*link).or_default() += copies;
            }
            let Some(fate) = fate else { continue };
            if deciding.next().is_none() && fate.reason != CopyReason::Placeholder {
                passed.parentless = passed.parentless.saturating_sub(copies);
            }
            for link in &fate.cuts {
                *cuts.entry(*link).or_default() += copies;
            }
            different.insert((row.table, fate.clone()));
            let own = &mut counts[row.table];
            match fate.reason {
                _ if own.is_whole => {}
                CopyReason::Own | CopyReason::Personal => own.own += copies,
                CopyReason::Shared => own.shared += copies,
                CopyReason::Needed => own.needed += copies,
                CopyReason::Placeholder => own.placeholders += copies,
            }
        }
        let whole = (0..counts.len()).filter(|table| counts[*table].is_whole);
        different.extend(whole.map(|table| (table, RowFate::of_whole_table())));
        let show_link = |(link, rows): (&LinkId, &u64)| {
            let link = &map.links[*link];
            format!("{rows} by {}", map.tables.spell(link.table, &link.columns))
        };
        let show_table =
            |(table, rows): (TableId, u64)| format!("{rows} of {}", map.show_table(table));
        let parentless = passed.iter().map(|own| own.parentless).enumerate();
        let mut rows = Self {
            problems: doubts.describe(&map, "left out"),
            exposed: BTreeSet::new(),
            blanked: BTreeSet::new(),
            cuts: cuts.iter().map(show_link).collect(),
            left_out: LeftOut {
                ownerless: parentless
                    .filter(|(_, rows)| *rows > 0)
                    .map(show_table)
                    .collect(),
                neighbours: passed
                    .iter()
                    .flat_map(|own| &own.neighbours)
                    .map(show_link)
                    .collect(),
                common: fates.common.iter().map(show_link).collect(),
                internal: fates.internal.into_iter().map(show_table).collect(),
            },
            graph,
            fates: fates.rows,
            options,
            counts,
        };
        let copied = (0..map.roles.len()).filter(|table| !map.is_internal(*table));
        rows.problems
            .extend(copied.flat_map(|table| map.list_doubts(table, false)));
        for (table, fate) in different {
            rows.describe_blanks(table, &fate);
        }
        rows
    }

    #[must_use]
    pub fn map(&self) -> &Arc<LinkMap> {
        &self.graph.map
    }

    /// Returns the numbers of the table whose rows a relation stores.
    #[must_use]
    pub fn find_counts(&self, layout: &Layout) -> TableCounts {
        let table = self.map().find_table(layout);
        table.map(|table| self.counts[table]).unwrap_or_default()
    }

    fn hides_secret(&self, fate: &RowFate, column: usize) -> bool {
        fate.hidden_secrets.contains(&column)
            && !(self.options.keeps_logins && fate.has_own_secrets)
    }

    fn choose_blank(&self, table: TableId, fate: &RowFate, column: usize) -> Blank {
        let map = self.map();
        let role = &map.roles[table];
        let links = || map.list_links(table).map(|(_, link)| link);
        let is_in_target = |target: &usize| map.targets[*target].columns.contains(&column);
        let is_cut = |link: &Link| map.list_cut_columns(link).contains(&column);
        let has_column = |link: &&Link| {
            link.columns.contains(&column)
                || matches!(&link.parent, LinkParent::ByType(own) if own.column == column)
        };
        let is_placeholder = fate.reason == CopyReason::Placeholder;
        let is_joined = if is_placeholder {
            is_in_target(&table)
                || fate.targets.iter().any(is_in_target)
                || links()
                    .filter(has_column)
                    .any(|link| map.list_cut_columns(link).is_empty())
        } else {
            links().any(|link| has_column(&link))
                || map.list_all_links().any(|(_, link)| matches!(&link.parent, LinkParent::Target(target) if role.targets.contains(target) && is_in_target(target)))
        };
        let own = &map.tables.all[table];
        let is_trace = fate.names_stranger
            && is_log_table(&own.name.name)
            && is_trace_column(&own.columns[column].name);
        let keeps_logins = self.options.keeps_logins;
        match (role.secrets.contains(&column), is_joined) {
            _ if fate.cuts.iter().any(|link| is_cut(&map.links[*link])) => Blank::Null,
            _ if self.hides_secret(fate, column) || role.staff_notes.contains(&column) => {
                Blank::Harmless
            }
            // Both ends of a link must agree, whoever their rows belong to.
            (true, true) if !keeps_logins => Blank::Scrambled,
            (_, true) => Blank::Keep,
            (true, false) if !(keeps_logins && fate.has_own_secrets) => Blank::Unusable,
            (_, false) if is_placeholder || is_trace => Blank::Harmless,
            (_, false) => Blank::Keep,
        }
    }

    /// Returns `None` if the rows with a fate stay as they are. Also returns the columns that cannot be blanked.
    fn make_mask<'a>(
        &self,
        table: TableId,
        layout: &'a Layout,
        fate: &RowFate,
    ) -> Option<(TableMask, Vec<&'a str>)> {
        let is_plain = fate.reason != CopyReason::Placeholder
            && fate.cuts.is_empty()
            && !fate.names_stranger
            && fate.hidden_secrets.is_empty();
        let role = &self.map().roles[table];
        if is_plain && role.secrets.is_empty() && role.staff_notes.is_empty() {
            return None;
        }
        let own = &self.map().tables.all[table];
        let choose = |name: &str| match own.find_column(name) {
            Some(column) => self.choose_blank(table, fate, column),
            None => Blank::Harmless,
        };
        Some(self.options.blanks.make_mask(layout, choose))
    }

    fn describe_blanks(&mut self, table: TableId, fate: &RowFate) {
        let map = Arc::clone(self.map());
        let own = &map.tables.all[table];
        let layout = map
            .list_layouts()
            .find(|layout| map.find_table(layout) == Some(table));
        let Some((_, unblanked)) = layout.and_then(|layout| self.make_mask(table, layout, fate))
        else {
            return;
        };
        for (column, name) in own.list_column_names().enumerate() {
            let blank = self.choose_blank(table, fate, column);
            let shown = || format!("{}.{}", own.show(), printable(name));
            let is_placeholder = fate.reason == CopyReason::Placeholder;
            let is_telling = is_personal_column(name) || map.roles[table].secrets.contains(&column);
            if unblanked.contains(&name) || is_placeholder && blank == Blank::Keep && is_telling {
                self.exposed.insert(shown());
            } else if is_placeholder {
                continue;
            } else if matches!(blank, Blank::Unusable | Blank::Scrambled)
                || self.hides_secret(fate, column)
            {
                self.blanked.insert(shown());
            } else if map.roles[table].staff_notes.contains(&column)
                && !self.left_out.internal.contains(&shown())
            {
                self.left_out.internal.push(shown());
            }
        }
    }

    /// Returns the rows of a block as the copy has them. Blocking.
    ///
    /// # Errors
    /// `Corrupted` if the block is malformed.
    pub fn filter(&self, layout: &Layout, block: &RowBlock) -> Result<RowBlock, Fault> {
        let Some(mut binding) = TableBinding::of(self.map(), layout) else {
            return Ok(RowBlock::default());
        };
        let table = binding.table;
        let whole = self.counts[table].is_whole.then(RowFate::of_whole_table);
        let mut masks = BTreeMap::new();
        let mut bytes = Vec::new();
        let mut rows = 0;
        for row in rows_of(&block.bytes, layout.columns.len()) {
            let row = row?;
            let facts = self.graph.find_facts(&mut binding, &RowValues::of(row));
            let Some(fate) = facts
                .and_then(|facts| self.fates.get(&facts))
                .or(whole.as_ref())
            else {
                continue;
            };
            match masks
                .entry(fate)
                .or_insert_with(|| self.make_mask(table, layout, fate))
            {
                Some((mask, _)) => mask.append([Ok(row)], &mut bytes)?,
                None => bytes.extend_from_slice(row),
            }
            rows += 1;
        }
        Ok(RowBlock {
            bytes: bytes.into(),
            rows,
        })
    }
}
