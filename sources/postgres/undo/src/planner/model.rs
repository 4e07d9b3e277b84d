//! Plans the undo of generated histories of one key, and judges it against a twin that never had the chosen
//! transactions.
//!
//! [`compare`] stands for the statements of `checks`. `tests/end_to_end/undo/` judges those on real servers.

use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_log::fold::Op;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::undo::OnConflict;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::{BTreeMap, BTreeSet};

use super::cells::Cell;
use super::departure::Departure;
use super::merge_rules::RowMerger;
use super::net_row::add_up_row;
use super::row_course::{RowCourse, Writer};
use super::row_marks::{ColumnSet, OtherChange, RowMarks};

/// Two counters. They wrap around, so that old values often return.
type Row = [u8; 2];
const VALUES: u8 = 3;

/// What a transaction does to the key. It does nothing if it finds no row, or if an insertion finds one.
#[derive(Debug, Clone, Copy)]
enum Statement {
    Insert(Row),
    Add { column: usize, amount: u8 },
    Set { column: usize, value: u8 },
    Delete,
}

impl Statement {
    fn apply(self, row: Option<Row>) -> Option<Row> {
        let Some(mut row) = row else {
            return match self {
                Self::Insert(new) => Some(new),
                _ => None,
            };
        };
        match self {
            Self::Insert(_) => {}
            Self::Add { column, amount } => row[column] = (row[column] + amount) % VALUES,
            Self::Set { column, value } => row[column] = value,
            Self::Delete => return None,
        }
        Some(row)
    }
}

/// A line of the log. Its commit is its place, counted from one.
#[derive(Debug, Clone, Copy)]
struct Write {
    writer: Writer,
    old: Option<Row>,
    new: Option<Row>,
}

/// The live key, its log, and the twin.
#[derive(Debug, Clone)]
struct World {
    live: Option<Row>,
    log: Vec<Write>,
    /// The live row's identity, which is the application's commit that inserted it. The application means that row,
    /// and no other that has the same key in the twin.
    identity: usize,
    twin: BTreeMap<usize, Row>,
}

impl World {
    fn new(first: Option<Row>, steps: &[(bool, Statement)]) -> Self {
        let mut world = Self {
            live: first,
            log: Vec::new(),
            identity: 0,
            twin: first.map(|row| (0, row)).into_iter().collect(),
        };
        for &(is_chosen, statement) in steps {
            let writer = if is_chosen {
                Writer::Chosen
            } else {
                Writer::Application
            };
            world.run(writer, statement);
        }
        world
    }

    /// A statement that changes nothing is left out, because nothing could show what it meant.
    fn run(&mut self, writer: Writer, statement: Statement) {
        let new = statement.apply(self.live);
        if new == self.live {
            return;
        }
        if self.live.is_none() && writer == Writer::Application {
            // An application that inserts a row of the twin has put that row back.
            let same = self.twin.iter().find(|(_, row)| Some(**row) == new);
            self.identity = same.map_or(self.log.len() + 1, |(identity, _)| *identity);
        }
        self.write(writer, new);
        if writer == Writer::Application {
            let row = statement.apply(self.twin.remove(&self.identity));
            self.twin.extend(row.map(|row| (self.identity, row)));
        }
    }

    fn write(&mut self, writer: Writer, new: Option<Row>) {
        let old = std::mem::replace(&mut self.live, new);
        self.log.push(Write { writer, old, new });
    }

    fn list_commits(&self) -> impl DoubleEndedIterator<Item = (WalPosition, &Write)> {
        let writes = self.log.iter().enumerate();
        writes.map(|(place, write)| (WalPosition(place as u64 + 1), write))
    }

    fn list_chosen(&self) -> impl DoubleEndedIterator<Item = (WalPosition, &Write)> {
        self.list_commits()
            .filter(|(_, write)| write.writer == Writer::Chosen)
    }

    /// Whether the twin has this row. Its key has several rows if the application has reused it. Then an undo may
    /// also leave what the application has done last: its deletion, or its own row.
    fn twin_has(&self, row: Option<Row>) -> bool {
        let rows: BTreeSet<Row> = self.twin.values().copied().collect();
        let mut writes = self.log.iter().rev();
        let last = writes.find(|write| write.writer == Writer::Application);
        let is_last_write = last.is_some_and(|write| write.new == row);
        let is_reused = self.identity > 0;
        rows == row.into_iter().collect() || is_reused && is_last_write
    }

    /// Whether the chosen transactions have changed a column and changed it back, while the application has changed it
    /// twice too. The undo then has nothing to set back, and cannot know what a blind write has meant.
    fn has_two_round_trips(&self, on_conflict: OnConflict) -> bool {
        let Some(planned) = plan(self, on_conflict) else {
            return false;
        };
        (0..2).any(|column| {
            let read = |row: Option<Row>| row.map(|row| row[column]);
            let count_changes = |writer| {
                let own = self.log.iter().filter(|write| write.writer == writer);
                own.filter(|write| read(write.old) != read(write.new))
                    .count()
            };
            read(planned.before) == read(planned.after)
                && count_changes(Writer::Chosen) > 1
                && count_changes(Writer::Application) > 1
        })
    }

    /// Returns the row after an undo, or `None` if the undo reports a conflict or a problem.
    fn undo(&self, on_conflict: OnConflict) -> Option<Option<Row>> {
        match plan(self, on_conflict) {
            Some(planned) => compare(&planned, self.live, on_conflict),
            None => Some(self.live),
        }
    }
}

struct PlannedRow {
    before: Option<Row>,
    after: Option<Row>,
    marks: RowMarks,
}

fn list_cells(row: Row) -> impl Iterator<Item = Cell> {
    (1..).zip(row.map(u64::from))
}

fn encode(row: Option<Row>) -> Op {
    let Some(row) = row else { return Op::Delete };
    let row = Tuple::build(row.chunks(1).map(Field::Value)).expect("a row");
    Op::Put { row, origin: None }
}

fn decode(row: &Tuple) -> Row {
    let values = row.fields().map(|field| match field {
        Field::Value(value) => value[0],
        other => panic!("{other:?} is no counter"),
    });
    values.collect::<Vec<_>>().try_into().expect("two values")
}

/// Returns `None` if no chosen transaction has written the key.
fn plan(world: &World, on_conflict: OnConflict) -> Option<PlannedRow> {
    let (first, _) = world.list_chosen().next()?;
    let (last, _) = world.list_chosen().next_back()?;
    let mut departure = Departure::default();
    let mut course = RowCourse::default();
    for (commit, write) in world.list_commits().filter(|(commit, _)| *commit >= first) {
        course.add(write.new.map(list_cells), write.writer);
        if write.new.is_none() && write.writer != Writer::Chosen {
            departure.deleted = commit;
        }
    }
    let mut steps = world
        .list_chosen()
        .flat_map(|(commit, write)| [write.old, write.new].map(|row| (commit, encode(row))));
    let net = add_up_row(
        &mut || Ok(steps.next()),
        &SameValues::default(),
        &RowMerger::default(),
        on_conflict,
        departure.deleted,
    )
    .expect("a sum");
    let mut marks = RowMarks {
        other_change: net.choose_mark(departure.judge(first, last), false),
        rewritten: net.rewritten,
        ..RowMarks::default()
    };
    let [before, after] = net.sides.map(|side| side.map(|(row, _)| decode(&row)));
    if let Some(before) = before {
        course
            .sum_up()
            .mark(&list_cells(before).collect(), &mut marks);
    }
    Some(PlannedRow {
        before,
        after,
        marks,
    })
}

fn is_marked(marks: RowMarks, column: usize) -> bool {
    marks.repaired.0 & ColumnSet::of([column as i16 + 1]).0 != 0
}

/// Returns the final row, or `None` for a conflict or a problem.
fn compare(
    planned: &PlannedRow,
    live: Option<Row>,
    on_conflict: OnConflict,
) -> Option<Option<Row>> {
    let PlannedRow {
        before,
        after,
        marks,
    } = *planned;
    if marks.rewritten != ColumnSet::default() || marks.other_change == OtherChange::ChangedBetween
    {
        return None;
    }
    let was_deleted = marks.other_change == OtherChange::DeletedSince;
    let merges = on_conflict == OnConflict::Merge;
    let (before, after, mut live) = match (before, after, live) {
        _ if before == after => return Some(live),
        (Some(before), Some(after), Some(live)) => (before, after, live),
        (Some(_), Some(_), None) => return merges.then_some(None),
        _ if live == before => return Some(live),
        _ => return (live == after && !was_deleted).then_some(before),
    };
    let is_untouched = live == after;
    for column in 0..live.len() {
        let is_marked = is_marked(marks, column);
        if before[column] == after[column] || live[column] == before[column] && !is_marked {
            continue;
        }
        let may_set_back = is_untouched || merges && !was_deleted;
        let was_set_back = marks.other_change == OtherChange::SetBackSince;
        if is_marked || was_set_back || live[column] != after[column] || !may_set_back {
            return None;
        }
        live[column] = before[column];
    }
    Some(Some(live))
}

fn any_row() -> impl Strategy<Value = Row> {
    [0..VALUES, 0..VALUES]
}

fn any_statement() -> impl Strategy<Value = Statement> {
    prop_oneof![
        2 => any_row().prop_map(Statement::Insert),
        3 => (0..2_usize, 1..VALUES).prop_map(|(column, amount)| Statement::Add { column, amount }),
        3 => (0..2_usize, 0..VALUES).prop_map(|(column, value)| Statement::Set { column, value }),
        1 => Just(Statement::Delete),
    ]
}

fn any_choice() -> impl Strategy<Value = OnConflict> {
    prop_oneof![Just(OnConflict::Stop), Just(OnConflict::Merge)]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 20_000,
        rng_seed: RngSeed::Fixed(88),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_undo_without_a_conflict_gives_the_twin(
        first in prop::option::weighted(0.8, any_row()),
        steps in prop::collection::vec((any::<bool>(), any_statement()), 1..7),
        on_conflict in any_choice(),
    ) {
        let world = World::new(first, &steps);
        if world.has_two_round_trips(on_conflict) {
            return Ok(());
        }
        if let Some(row) = world.undo(on_conflict) {
            prop_assert!(world.twin_has(row), "{row:?} after {world:?}");
        }
    }

    #[test]
    fn a_row_that_nobody_else_has_written_is_no_conflict(
        first in prop::option::of(any_row()),
        statements in prop::collection::vec(any_statement(), 1..7),
        on_conflict in any_choice(),
    ) {
        let steps: Vec<_> = statements.into_iter().map(|statement| (true, statement)).collect();
        prop_assert_eq!(World::new(first, &steps).undo(on_conflict), Some(first));
    }

    #[test]
    fn a_repeated_undo_has_nothing_to_do_and_takes_no_later_update_away(
        first in any_row(),
        steps in prop::collection::vec((any::<bool>(), any_statement()), 1..4),
        later in prop::collection::vec(any_statement(), 0..4),
        is_log_behind: bool,
        on_conflict in any_choice(),
    ) {
        let mut world = World::new(Some(first), &steps);
        let Some(undone) = world.undo(on_conflict) else { return Ok(()) };
        let live_before = world.live;
        if undone != live_before {
            world.write(Writer::Undo, undone);
        }
        prop_assert_eq!(world.undo(on_conflict), Some(undone));
        let logged = world.log.len();
        for statement in later {
            world.run(Writer::Application, statement);
        }
        // Without the log, a row that the undo has removed cannot be told from an equal new one.
        if is_log_behind && undone != live_before && undone.is_some() {
            world.log.truncate(logged);
        }
        if let Some(row) = world.undo(on_conflict) {
            prop_assert_eq!(row, world.live, "{:?}", world);
        }
    }
}
