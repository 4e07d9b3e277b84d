//! Lists the transactions that a filter selects, and counts all changes over time.

use holdfast_postgres_log::summary::OtherTransactions;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_types::changes::{
    ChangeBucket, ChangeFilter, ChangeList, ChangeScope, ListedTransaction, TransactionSummary,
};
use holdfast_types::customer::CustomerChoice;
use holdfast_types::{Fault, Timestamp, printable};
use std::cmp::Reverse;

use crate::chains::JoinedHistory;
use crate::live_database::LiveDatabase;
use crate::patterns::TablePatterns;
use crate::row_filter::find_matches;
use crate::transaction_test::TransactionTest;
use crate::walk::{HistoryPart, Visitor};
use crate::windows::{CLOCK_SLACK, DatabaseHistory};

/// See [`holdfast_source::ChangeHistory::list`]. It returns up to the limit for each database.
pub async fn list(
    databases: &[DatabaseHistory<'_>],
    filter: &ChangeFilter,
    server: Option<&Dsn>,
) -> Result<ChangeList, Fault> {
    let scope = &filter.scope;
    let mut timeline = Timeline {
        scope,
        buckets: vec![ChangeBucket::default(); filter.buckets as usize],
    };
    let mut list = ChangeList::default();
    let mut misfits = Vec::new();
    let choice = filter.customer.read()?;
    let has_customer = databases
        .iter()
        .any(|history| history.may_have_customer(&choice));
    for history in databases {
        if has_customer && !history.may_have_customer(&choice) {
            continue;
        }
        let joined = JoinedHistory::of(history);
        let mut test = TransactionTest::new(&joined, filter)?;
        if !filter.customer.is_empty() {
            Box::pin(narrow_to_customer(&joined, &mut test, &choice, &mut list)).await?;
        }
        if !filter.rows.is_empty() {
            let name = &history.name;
            let database = server.map(|server| LiveDatabase { server, name });
            let found = Box::pin(find_matches(&joined, &test, database)).await?;
            test.narrow_to(&found.commits);
            list.notes.extend(found.unread);
            misfits.extend(found.misfit);
        }
        let mut selection = TransactionSelection {
            test,
            database: &history.name,
            kept: Vec::new(),
        };
        list.notes.extend(history.walk(&mut selection).await?);
        // A promoted server uses the ids of lost transactions again, so an id never means one of those.
        if selection.test.ids.is_none() {
            history.walk_former_logs(&mut selection).await?;
            list.notes
                .extend(history.describe_listed_holes(scope.since, scope.until));
        } else {
            list.notes
                .extend(history.describe_holes(scope.since, scope.until));
        }
        list.transactions.append(&mut selection.kept);
        if filter.buckets > 0 {
            history.walk(&mut timeline).await?;
        }
        let windows = history.windows.iter().chain(&history.former_logs);
        let kept = windows.filter(|window| {
            window.since < window.until && window.overlaps(scope.since, scope.until)
        });
        list.kept_until = list.kept_until.max(kept.map(|window| window.until).max());
    }
    if misfits.len() == databases.len() {
        list.notes.extend(misfits.pop());
    }
    if list.transactions.is_empty() {
        for pattern in &scope.tables {
            list.notes.extend(describe_unmatched(databases, pattern)?);
        }
    }
    list.buckets = timeline.buckets;
    Ok(list)
}

/// Returns a note if a pattern matches no table that the backups know.
fn describe_unmatched(
    databases: &[DatabaseHistory<'_>],
    pattern: &String,
) -> Result<Option<String>, Fault> {
    for history in databases {
        let joined = JoinedHistory::of(history);
        let tables = TablePatterns::new(&joined, std::slice::from_ref(pattern))?;
        let mut layouts = joined.list_layouts();
        if layouts.any(|layout| tables.has(&layout.qualified_name())) {
            return Ok(None);
        }
    }
    Ok(Some(format!(
        "no table of the backups matches {}",
        printable(pattern)
    )))
}

/// Lets only the transactions pass that have changed a row of a customer, and lists what it has deleted.
async fn narrow_to_customer(
    history: &JoinedHistory<'_>,
    test: &mut TransactionTest<'_>,
    choice: &CustomerChoice,
    list: &mut ChangeList,
) -> Result<(), Fault> {
    let filter = test.filter;
    let map = history
        .read_links([filter.scope.since, filter.scope.until], choice)
        .await?;
    // The transactions that other filters leave out may have made the parents.
    let mut wider = ChangeFilter {
        kinds: Vec::new(),
        min_rows: 0,
        ..filter.clone()
    };
    wider.scope.tables.clear();
    let judged = history
        .judge_commits(&map, &TransactionTest::new(history, &wider)?)
        .await?;
    let own = judged
        .owners
        .iter()
        .filter(|(_, owner)| owner.has_customer());
    test.narrow_to(&own.map(|(commit, _)| *commit).collect());
    let missing = judged.missing_keys.iter().map(String::as_str).collect();
    let missing = map.refuse_missing(&missing, "in that time").err();
    list.notes.extend(missing.map(|fault| fault.message));
    list.notes.extend(judged.unread);
    let mut deletions = judged.losses.deletions;
    deletions.retain(|deletion| test.tables.may_select(&deletion.table));
    deletions.sort_by_key(|deletion| Reverse(deletion.times));
    deletions.truncate(filter.limit as usize);
    let database = &history.last().name;
    list.deletions.extend(
        deletions
            .into_iter()
            .map(|deletion| (database.clone(), deletion)),
    );
    Ok(())
}

/// Keeps the transactions with the highest ranks, up to the filter's limit.
struct TransactionSelection<'a> {
    test: TransactionTest<'a>,
    database: &'a str,
    /// The highest rank first.
    kept: Vec<ListedTransaction>,
}

impl Visitor for TransactionSelection<'_> {
    fn needs(&self, part: &HistoryPart) -> bool {
        let filter = self.test.filter;
        let lowest = self.kept.get((filter.limit as usize).saturating_sub(1));
        let is_too_old = |lowest: &ListedTransaction| {
            !filter.is_by_size && part.until.plus(CLOCK_SLACK) < lowest.summary.time
        };
        let has_all = self
            .test
            .ids
            .as_ref()
            .is_some_and(|ids| ids.len() <= self.kept.len());
        self.test.may_be_in(part) && !has_all && !lowest.is_some_and(is_too_old)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        named: &[TransactionSummary],
        part: &HistoryPart,
    ) -> bool {
        let filter = self.test.filter;
        // Ties may be broken in any way, so the unnamed transactions need not be read if enough known ones
        // are at least as large.
        let weights = named
            .iter()
            .filter_map(|transaction| self.test.weigh(transaction));
        let weights = weights.chain(self.kept.iter().map(|listed| listed.weight));
        let is_outweighed = |most| {
            filter.is_by_size
                && weights.filter(|weight| *weight >= most).count() >= filter.limit as usize
        };
        self.test
            .weigh_others(others, part)
            .is_none_or(is_outweighed)
    }

    fn take(&mut self, summary: TransactionSummary) {
        let filter = self.test.filter;
        let Some(weight) = self.test.weigh(&summary) else {
            return;
        };
        let listed = ListedTransaction {
            database: self.database.to_owned(),
            summary,
            weight: if filter.is_by_size { weight } else { 0 },
        };
        let place = self
            .kept
            .partition_point(|kept| kept.rank() > listed.rank());
        // A former primary's log may repeat a transaction of a layer's history.
        let is_repeated = |kept: &ListedTransaction| {
            listed.summary.commit.is_some() && kept.rank() == listed.rank()
        };
        if self.kept.get(place).is_some_and(is_repeated) {
            return;
        }
        self.kept.insert(place, listed);
        self.kept.truncate(filter.limit as usize);
    }
}

/// The changes in equal parts of a period.
struct Timeline<'a> {
    scope: &'a ChangeScope,
    buckets: Vec<ChangeBucket>,
}

impl Timeline<'_> {
    fn place_of(&self, time: Timestamp) -> Option<usize> {
        let since = self.scope.since.as_micros();
        let until = self.scope.until.as_micros();
        if time > self.scope.until {
            return None;
        }
        let offset = time.as_micros().checked_sub(since + 1)?;
        usize::try_from(u128::from(offset) * self.buckets.len() as u128 / u128::from(until - since))
            .ok()
    }
}

impl Visitor for Timeline<'_> {
    fn needs(&self, part: &HistoryPart) -> bool {
        part.overlaps(self.scope.since, self.scope.until)
    }

    /// Counts the unnamed transactions at the middle of their part, if the part is no longer than a bucket or
    /// a segment.
    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        part: &HistoryPart,
    ) -> bool {
        let length = part.until.since(part.since);
        let period = self.scope.until.since(self.scope.since);
        let is_short = length.0
            <= (period.0 / self.buckets.len() as u64).max(if part.is_rollup { 0 } else { 60_000 });
        let middle =
            Timestamp::from_micros(part.since.as_micros().midpoint(part.until.as_micros()));
        if is_short && let Some(place) = self.place_of(middle) {
            self.buckets[place].rows.add(others.total);
        }
        is_short
    }

    fn take(&mut self, transaction: TransactionSummary) {
        if let Some(place) = self.place_of(transaction.time) {
            self.buckets[place].rows.add(transaction.total());
            self.buckets[place].schema_changes += transaction.schema.len() as u64;
        }
    }
}
