//! Interleaves the histories of all groups with transactions and with Holdfast's steps.
//!
//! A script is a few *periods*, each of which ends with a backup or a point. Everything in a period
//! gets a time from 0 to 1, which gives the order.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::collections::BTreeSet;

use super::history::{Action, Author, History};
use super::ingredients::{Edge, Protection};
use crate::Result;
use crate::group::Group;
use crate::script::{
    Address, BUG_SESSION, Event, Job, MarkName, Reader, SESSIONS, Statement, Step,
};

/// The readers that check a whole state.
const READERS: [Reader; 7] = [
    Reader::Tables,
    Reader::Copy,
    Reader::Export,
    Reader::Plain,
    Reader::Query,
    Reader::Grouped,
    Reader::Verify,
];

/// What a transaction may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Only write rows, so that its locks block no reader.
    Rows,
    Anything,
}

#[derive(Debug)]
struct Transaction {
    scope: Scope,
    /// The places of the histories that have DDL in it, which may lock out the other sessions.
    changers: BTreeSet<usize>,
}

#[derive(Debug, Clone)]
enum Entry {
    Act(usize, Action),
    Begin(usize, Scope),
    /// Sets a savepoint, or goes back to it.
    Savepoint(usize, &'static str),
    Commit(usize),
    Rollback(usize),
    /// Commits the transactions that may lock out a reader, and makes a mark.
    Mark(Address),
    Step(Step),
}

type Period = Vec<(f64, Entry)>;

pub(crate) struct Timeline {
    pub(crate) author: Author,
    protection: Protection,
    histories: Vec<History>,
    transactions: [Option<Transaction>; SESSIONS],
    /// The share of the writes that go into an open transaction.
    shared: f64,
    marks: u32,
    /// The checks for the end of the script.
    checks: Vec<Step>,
    /// The number of incrementals on the newest full.
    incrementals: u32,
}

impl Timeline {
    /// Writes a whole script.
    pub(crate) fn write(mut author: Author, protection: Protection, groups: u32) -> Result<Author> {
        let histories = (1..=groups).map(|number| History::begin(&mut author, Group(number)));
        let histories = histories.collect::<Result<_>>()?;
        let mut timeline = Self {
            author,
            protection,
            histories,
            transactions: Default::default(),
            shared: 0.0,
            marks: 0,
            checks: Vec::new(),
            incrementals: 0,
        };
        let periods = timeline.random().random_range(3..5);
        let busy = (0..groups).map(|_| timeline.choose_busy_period(periods));
        let busy: Vec<_> = busy.collect();
        for number in 0..periods {
            timeline.play_period(|history| busy[history] == number, number == 0)?;
        }
        timeline.add_checks()?;
        Ok(timeline.author)
    }

    fn random(&mut self) -> &mut StdRng {
        &mut self.author.random
    }

    /// Chooses when a group has its DDL. The first period precedes the chain, or runs beside its full.
    fn choose_busy_period(&mut self, periods: u32) -> u32 {
        let first = u32::from(self.random().random_ratio(4, 5));
        self.random().random_range(first..periods)
    }

    fn plan_actions(&mut self, is_busy: impl Fn(usize) -> bool, edge: &Period) -> Period {
        let mut period = Period::new();
        // The actions of a group follow each other closely, are spread over the period, or all lie
        // between two steps of the edge.
        let between = edge.windows(2).map(|pair| pair[0].0..pair[1].0);
        let between: Vec<_> = between.filter(|gap| gap.end - gap.start > 0.15).collect();
        let random = &mut self.author.random;
        for (place, history) in self.histories.iter().enumerate() {
            let mut actions = Vec::new();
            if is_busy(place) && !history.ddl.is_empty() {
                // Later DDL often makes Holdfast copy a table, which hides an earlier mistake.
                for _ in 0..*[1, 1, 2, 2, 3, 5].choose(random).expect("counts") {
                    actions.extend(random.random_bool(0.5).then_some(Action::Write));
                    actions.push(Action::Change);
                    actions.extend((0..random.random_range(0..3)).map(|_| Action::Write));
                    if random.random_ratio(1, 3) {
                        actions.push(Action::ChangeBack);
                    }
                }
            }
            for _ in 0..random.random_range(0..3) {
                actions.insert(random.random_range(0..=actions.len()), Action::Write);
            }
            let width = *[0.05, 0.4, 1.0].choose(random).expect("widths");
            let start = random.random_range(0.0..=1.0 - width);
            let at_edge = between.choose(random).filter(|_| random.random_ratio(2, 3));
            let span = at_edge.cloned().unwrap_or(start..start + width);
            let mut times: Vec<f64> = actions
                .iter()
                .map(|_| random.random_range(span.clone()))
                .collect();
            times.sort_by(f64::total_cmp);
            let entries = actions.into_iter().map(|action| Entry::Act(place, action));
            period.extend(times.into_iter().zip(entries));
        }
        for _ in 0..2 {
            let place = random.random_range(0..self.histories.len());
            period.push((random.random(), Entry::Act(place, Action::DatabaseWide)));
        }
        period
    }

    fn plan_transaction(&mut self, session: usize, begin: f64, end: f64) -> Period {
        let random = self.random();
        let scope = *[Scope::Rows, Scope::Anything]
            .choose(random)
            .expect("scopes");
        let mut period = vec![(begin, Entry::Begin(session, scope))];
        if random.random_ratio(1, 3) {
            let savepoint = random.random_range(begin..end);
            period.push((savepoint, Entry::Savepoint(session, "SAVEPOINT s")));
            let leave = *["RELEASE s", "ROLLBACK TO s"]
                .choose(random)
                .expect("statements");
            period.push((
                random.random_range(savepoint..end),
                Entry::Savepoint(session, leave),
            ));
        }
        let is_committed = random.random_ratio(7, 8);
        period.push((
            end,
            if is_committed {
                Entry::Commit(session)
            } else {
                Entry::Rollback(session)
            },
        ));
        period
    }

    /// Plans transactions that overlap, one after another in each session.
    fn plan_transactions(&mut self) -> Period {
        let mut period = Period::new();
        for session in 1..=self.random().random_range(0..3) {
            let mut begin = self.random().random_range(0.0..0.3);
            while begin < 0.9 {
                let end = begin + self.random().random_range(0.05..0.5);
                period.extend(self.plan_transaction(session, begin, end));
                begin = end + self.random().random_range(0.01..0.2);
            }
        }
        period
    }

    fn choose_backup(&mut self, is_first: bool) -> Job {
        let may_be_full = self.author.ingredients.edges.contains(&Edge::NewFull);
        if is_first
            || self.protection == Protection::Fulls
            || may_be_full && self.random().random_ratio(1, 3)
        {
            self.incrementals = 0;
            return Job::Full;
        }
        self.incrementals += 1;
        *[Job::Incremental, Job::History]
            .choose(self.random())
            .expect("jobs")
    }

    /// Plans a step of Holdfast in the middle of a period.
    fn plan_edge(&mut self, edge: Edge, is_first: bool) -> Period {
        let event = |event| Entry::Step(Step::Event(event));
        let is_followed = self.protection == Protection::Follower && !is_first;
        match edge {
            Edge::Race | Edge::Kill if !(is_followed && edge == Edge::Kill) => {
                let start = Entry::Step(Step::Start(self.choose_backup(is_first), None));
                let mut period = vec![(0.2, start), (0.8, event(Event::AwaitJobs))];
                if edge == Edge::Kill {
                    period.push((self.random().random_range(0.3..0.8), event(Event::Kill)));
                }
                period
            }
            Edge::Wait => vec![
                (0.1, Entry::Begin(1, Scope::Anything)),
                (
                    0.2,
                    Entry::Step(Step::Start(self.choose_backup(is_first), None)),
                ),
                (0.201, event(Event::AwaitWaiting)),
                (0.3, Entry::Begin(2, Scope::Anything)),
                (0.4, Entry::Commit(1)),
                (0.401, event(Event::AwaitWaiting)),
                (0.402, Entry::Begin(3, Scope::Rows)),
                (0.7, Entry::Commit(2)),
                (0.701, event(Event::AwaitJobs)),
                (0.85, Entry::Commit(3)),
            ],
            Edge::Snapshot if is_followed && self.random().random_bool(0.5) => vec![
                (0.2, event(Event::PauseDump)),
                (0.4, event(Event::AwaitDump)),
                (0.7, event(Event::AwaitJobs)),
            ],
            Edge::Snapshot => {
                let job = self.choose_backup(is_first);
                let mark = self.make_checked_mark();
                vec![
                    (0.4, event(Event::PauseDump)),
                    (0.4, Entry::Step(Step::Start(job, Some(mark)))),
                    (0.4, event(Event::AwaitDump)),
                    (0.4, Entry::Begin(0, Scope::Anything)),
                    (0.6, Entry::Commit(0)),
                    (0.6, event(Event::AwaitJobs)),
                ]
            }
            // The follower's own incrementals wait for it, so that only points show the DDL.
            Edge::LongTransaction if is_followed => vec![(0.0, Entry::Begin(3, Scope::Rows))],
            Edge::Kill => vec![(self.random().random(), event(Event::Kill))],
            Edge::Crash if is_followed => {
                let crash = *[Event::Crash, Event::Failover]
                    .choose(self.random())
                    .expect("events");
                vec![(self.random().random(), event(crash))]
            }
            Edge::Compaction if self.incrementals > 1 => vec![
                (0.3, Entry::Step(Step::Start(Job::Compaction, None))),
                (0.9, event(Event::AwaitJobs)),
            ],
            _ => Period::new(),
        }
    }

    fn play_period(&mut self, is_busy: impl Fn(usize) -> bool, is_first: bool) -> Result<()> {
        let edge = self
            .author
            .ingredients
            .edges
            .choose(&mut self.author.random)
            .copied();
        let edge = edge.filter(|_| self.random().random_ratio(3, 4));
        let of_edge = edge.map_or_else(Period::new, |edge| self.plan_edge(edge, is_first));
        let starts_backup = of_edge
            .iter()
            .any(|(_, entry)| matches!(entry, Entry::Step(Step::Start(..))));
        let has_chain = !is_first || starts_backup;
        let mut period = self.plan_actions(is_busy, &of_edge);
        if starts_backup {
            self.end_all()?;
        }
        if !matches!(edge, Some(Edge::Wait | Edge::Snapshot)) {
            period.extend(self.plan_transactions());
        }
        let mut backup = self.choose_closing_backup(has_chain);
        let is_calm = !starts_backup && edge != Some(Edge::Crash);
        if is_calm && !is_first && backup != Some(Job::Full) && self.random().random_bool(0.5) {
            let addresses = [Address::Time, Address::Lsn, Address::Commit];
            let address = *addresses.choose(self.random()).expect("addresses");
            period.push((self.random().random(), Entry::Mark(address)));
            backup = backup.map(|_| Job::History);
        }
        period.extend(of_edge);
        period.sort_by(|a, b| a.0.total_cmp(&b.0));
        self.shared = *[0.4, 0.7].choose(self.random()).expect("shares");
        for (_, entry) in period {
            self.play(entry)?;
        }
        self.close_period(backup)
    }

    /// Returns the backup that ends a period. Without one, a point does.
    fn choose_closing_backup(&mut self, has_chain: bool) -> Option<Job> {
        let is_point = self.protection == Protection::Follower
            && has_chain
            && self.random().random_ratio(2, 3);
        (!is_point).then(|| self.choose_backup(!has_chain))
    }

    fn close_period(&mut self, backup: Option<Job>) -> Result<()> {
        let Some(job) = backup else {
            // Transactions that only write rows may stay open for another period.
            self.play(Entry::Mark(Address::Point))?;
            return if self.random().random_bool(0.5) {
                self.end_all()
            } else {
                Ok(())
            };
        };
        self.end_all()?;
        let mark = self.make_checked_mark();
        self.author.rehearsal.add(Step::Run(job, Some(mark)))?;
        if self.protection == Protection::Follower && self.random().random_ratio(1, 3) {
            self.play(Entry::Mark(Address::AfterBackup))?;
        }
        if self.author.ingredients.edges.contains(&Edge::Compaction) && self.incrementals > 1 {
            self.author
                .rehearsal
                .add(Step::Run(Job::Compaction, None))?;
        }
        Ok(())
    }

    fn make_mark(&mut self) -> MarkName {
        self.marks += 1;
        format!("m{}", self.marks)
    }

    fn make_checked_mark(&mut self) -> MarkName {
        let mark = self.make_mark();
        self.checks.push(Step::Check(Reader::Restore, mark.clone()));
        mark
    }

    fn run_sql(&mut self, session: usize, sql: &str) -> Result<()> {
        self.author
            .rehearsal
            .add(Step::Sql(Statement::new(session, sql)))
    }

    fn play(&mut self, entry: Entry) -> Result<()> {
        match entry {
            Entry::Act(place, action) => self.act(place, action)?,
            Entry::Begin(session, scope) if self.transactions[session].is_none() => {
                self.run_sql(session, "BEGIN")?;
                self.run_sql(session, Statement::TAKE_NUMBER)?;
                self.transactions[session] = Some(Transaction {
                    scope,
                    changers: BTreeSet::new(),
                });
            }
            Entry::Begin(..) => {}
            Entry::Savepoint(session, sql) => {
                self.run_sql(session, sql)?;
                self.forget_catalogs(session);
            }
            Entry::Commit(session) => self.end(session, "COMMIT")?,
            Entry::Rollback(session) => self.end(session, "ROLLBACK")?,
            Entry::Mark(address) => {
                for session in 0..SESSIONS {
                    if self.transactions[session]
                        .as_ref()
                        .is_some_and(|transaction| transaction.scope == Scope::Anything)
                    {
                        self.end(session, "COMMIT")?;
                    }
                }
                if address == Address::Commit {
                    self.write_everywhere()?;
                }
                let mark = self.make_mark();
                let reader = match address {
                    Address::Point | Address::Latest => Reader::Restore,
                    _ => Reader::Tables,
                };
                self.checks.push(Step::Check(reader, mark.clone()));
                self.author.rehearsal.add(Step::Mark(mark, address))?;
            }
            Entry::Step(step) => {
                if matches!(step, Step::Event(Event::Crash | Event::Failover)) {
                    self.transactions = Default::default();
                    self.histories.iter_mut().for_each(History::forget_catalog);
                }
                self.author.rehearsal.add(step)?;
            }
        }
        Ok(())
    }

    fn forget_catalogs(&mut self, session: usize) {
        for place in self.transactions[session]
            .iter()
            .flat_map(|transaction| &transaction.changers)
        {
            self.histories[*place].forget_catalog();
        }
    }

    fn end(&mut self, session: usize, sql: &str) -> Result<()> {
        // A commit may fail too.
        self.forget_catalogs(session);
        self.transactions[session] = None;
        self.run_sql(session, sql)
    }

    fn end_all(&mut self) -> Result<()> {
        (0..SESSIONS).try_for_each(|session| self.end(session, "COMMIT"))
    }

    fn choose_session(&mut self, place: usize, action: Action) -> usize {
        let open = self.transactions.iter().enumerate();
        let open = open.filter_map(|(session, transaction)| Some((session, transaction.as_ref()?)));
        let allowed = open.filter(|(_, transaction)| {
            action == Action::Write || transaction.scope == Scope::Anything
        });
        let allowed: Vec<_> = allowed.collect();
        if self.histories[place].overtakes_writes && !self.author.rehearsal.is_open(0) {
            let last = allowed.last().filter(|_| action == Action::Write);
            return last.map_or(0, |(session, _)| *session);
        }
        let random = &mut self.author.random;
        let own = allowed
            .iter()
            .find(|(_, transaction)| transaction.changers.contains(&place));
        let own = own.filter(|_| random.random_ratio(4, 5));
        let share = if action == Action::Write {
            self.shared
        } else {
            self.shared / 2.0
        };
        let any = allowed.choose(random).filter(|_| random.random_bool(share));
        match own.or(any) {
            Some((session, _)) if !self.author.rehearsal.is_open(0) => *session,
            _ => 0,
        }
    }

    fn act(&mut self, place: usize, action: Action) -> Result<()> {
        let session = self.choose_session(place, action);
        let is_accepted = self.histories[place].act(&mut self.author, session, action)?;
        if let Some(transaction) = self.transactions[session].as_mut()
            && is_accepted
            && action != Action::Write
        {
            transaction.changers.insert(place);
        }
        Ok(())
    }

    /// Writes to half of the groups, in one transaction.
    fn write_everywhere(&mut self) -> Result<()> {
        self.play(Entry::Begin(0, Scope::Rows))?;
        for place in 0..self.histories.len() {
            for _ in 0..self.random().random_range(0..4_u32).saturating_sub(1) {
                self.act(place, Action::Write)?;
            }
        }
        self.end(0, "COMMIT")
    }

    /// Adds transactions of a bug, which write to some groups. The others are written between them.
    fn write_beside_a_bug(&mut self) -> Result<()> {
        let count = self.histories.len();
        let is_hit: Vec<_> = (0..count)
            .map(|_| self.random().random_ratio(2, 3))
            .collect();
        for _ in 0..self.random().random_range(2..5) {
            for session in [BUG_SESSION, 0] {
                self.play(Entry::Begin(session, Scope::Rows))?;
                for place in (0..count).filter(|place| is_hit[*place] == (session == BUG_SESSION)) {
                    if self.random().random_bool(0.5) {
                        self.histories[place].act(&mut self.author, session, Action::Write)?;
                    }
                }
                self.end(session, "COMMIT")?;
            }
        }
        Ok(())
    }

    /// Gives most groups DDL, with some writes in between.
    fn deploy_migrations(&mut self) -> Result<()> {
        for place in 0..self.histories.len() {
            for _ in 0..*[0, 1, 1, 2, 3].choose(self.random()).expect("counts") {
                if self.random().random_ratio(1, 3) {
                    self.play(Entry::Begin(0, Scope::Anything))?;
                }
                let actions = [Action::Migrate, Action::Migrate, Action::Change];
                let action = *actions.choose(self.random()).expect("actions");
                self.act(place, action)?;
                if self.random().random_bool(0.5) {
                    self.act(place, Action::Write)?;
                }
                self.end(0, "COMMIT")?;
            }
        }
        Ok(())
    }

    /// Adds a last transaction to be listed and undone, or a bug's to be undone.
    fn add_accident(&mut self) -> Result<()> {
        let is_followed = self.protection == Protection::Follower;
        let is_in_deploy = self.random().random_ratio(3, 4);
        let before = self.make_mark();
        let address = if is_in_deploy {
            self.deploy_migrations()?;
            Address::Before
        } else if is_followed {
            Address::Point
        } else {
            Address::Time
        };
        self.author
            .rehearsal
            .add(Step::Mark(before.clone(), address))?;
        let is_bug = self.random().random_bool(0.5);
        if is_bug {
            self.write_beside_a_bug()?;
        } else {
            self.write_everywhere()?;
        }
        let after = self.make_mark();
        self.author
            .rehearsal
            .add(Step::Mark(after.clone(), Address::Commit))?;
        if is_followed {
            self.play(Entry::Mark(Address::Latest))?;
        } else {
            self.author.rehearsal.add(Step::Run(Job::History, None))?;
        }
        if is_in_deploy {
            let mark = if self.random().random_bool(0.5) {
                before
            } else {
                after.clone()
            };
            self.checks.push(Step::Check(Reader::Tables, mark));
        }
        if !is_bug {
            self.checks
                .push(Step::Check(Reader::Changes, after.clone()));
        }
        self.checks.push(Step::Check(Reader::Undo, after));
        Ok(())
    }

    fn add_checks(&mut self) -> Result<()> {
        self.end_all()?;
        let restored = self.checks.iter().filter_map(|check| match check {
            Step::Check(Reader::Restore, mark) => Some(mark.clone()),
            _ => None,
        });
        let restored: Vec<_> = restored.collect();
        // A restore takes longer than all else. The first state is in most later ones.
        if restored.len() > 3 {
            self.checks
                .retain(|check| *check != Step::Check(Reader::Restore, restored[0].clone()));
        }
        let count = self.random().random_range(1..3);
        let readers: Vec<_> = READERS.sample(self.random(), count).copied().collect();
        for reader in readers {
            let mark = restored
                .choose(self.random())
                .expect("each period has a mark");
            self.checks.push(Step::Check(reader, mark.clone()));
        }
        let accident_share = if self.protection == Protection::Follower {
            0.8
        } else {
            0.5
        };
        if self.protection != Protection::Fulls && self.random().random_bool(accident_share) {
            self.add_accident()?;
        } else if self.protection == Protection::Follower {
            // The log must reach beyond the last mark.
            let mark = self.make_mark();
            self.author
                .rehearsal
                .add(Step::Mark(mark, Address::Point))?;
        }
        self.author.rehearsal.add(Step::Event(Event::Kill))?;
        for check in std::mem::take(&mut self.checks) {
            self.author.rehearsal.add(check)?;
        }
        Ok(())
    }
}
