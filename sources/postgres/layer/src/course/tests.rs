//! The revision of the fixture drops column 3 and adds column 4 at commit 1500. A transaction whose commit is
//! not known drops column 2.

use holdfast_postgres_server::layout::FileNode;
use holdfast_types::changes::Alteration;

use super::*;

const REVISIONS: &str = include_str!("../../../../../tests/compat/postgres-revisions-v1.json");
const ORDERS: Oid = Oid(16400);
const MIGRATION: WalPosition = WalPosition(1500);
const MIGRATION_XID: u32 = 741;
const TEXT: Oid = Oid(25);

/// A table before its revision, and that revision.
struct Deploy {
    before: Layout,
    courses: Courses,
}

impl Deploy {
    fn new() -> Self {
        let courses = Courses {
            revisions: serde_json::from_str(REVISIONS).expect("revisions"),
            seen_names: Arc::default(),
            unusable: BTreeSet::new(),
        };
        let mut before = courses.list_layouts().next().expect("a layout").clone();
        before.columns.truncate(1);
        for (attnum, name) in [(2, "address"), (3, "note")] {
            before.columns.push(Column {
                attnum,
                name: name.to_owned(),
                type_oid: TEXT,
                type_name: "text".to_owned(),
                not_null: false,
                ..before.columns[0].clone()
            });
        }
        Self { before, courses }
    }

    fn revision(&mut self) -> &mut Revision {
        let revisions = self.courses.revisions.tables.get_mut(&ORDERS);
        &mut revisions.expect("the table")[0]
    }

    fn after(&mut self) -> &mut TableDefinition {
        match &mut self.revision().after {
            RevisedTable::Kept(definition) => definition,
            other => panic!("the table is {other:?}"),
        }
    }

    fn follow_from(&self, snapshot: &str) -> TableCourse {
        let start = CourseStart {
            table: ORDERS,
            layout: Some(&self.before),
            snapshot: &snapshot.parse().expect("a snapshot"),
        };
        self.courses.follow(start, ALWAYS.end).expect("a course")
    }

    fn follow(&self) -> TableCourse {
        self.follow_from("740:740:")
    }
}

fn list_names<'a>(columns: impl IntoIterator<Item = &'a Column>) -> Vec<&'a str> {
    columns
        .into_iter()
        .map(|column| column.name.as_str())
        .collect()
}

#[test]
fn added_and_dropped_columns_are_no_break() {
    let course = Deploy::new().follow();
    assert!(course.find_break(|_| true).is_none());
    let widest = course.widest_layout(WalPosition(1000));
    assert_eq!(
        list_names(&widest.columns),
        ["id", "address", "note", "is_gift"]
    );
    let later = course.widest_layout(WalPosition(2000));
    assert_eq!(list_names(&later.columns), ["id", "is_gift"]);
    let added = AddedValue {
        attnum: 4,
        value: vec![0],
    };
    assert_eq!(course.list_added_values(), [added]);
}

#[test]
fn a_drop_counts_for_a_transaction_only_if_its_commit_is_known() {
    let course = Deploy::new().follow();
    assert_eq!(list_names(course.list_dropped(MIGRATION)), ["note"]);
    let address = &course.binding().columns[1];
    assert_eq!(address.certain.end, WalPosition(1200));
    assert_eq!(address.possible.end, WalPosition(2000));
}

#[test]
fn a_state_that_has_the_ddl_needs_no_revision() {
    let course = Deploy::new().follow_from("750:750:");
    assert_eq!(course.list_added_values(), []);
    assert!(course.list_dropped(MIGRATION).is_empty());
}

#[test]
fn a_column_with_unknown_first_values_breaks_only_itself() {
    let mut deploy = Deploy::new();
    deploy.after().added = None;
    let course = deploy.follow();
    assert!(course.find_break(|attnum| attnum != 4).is_none());
    let found = course.find_break(|_| true).expect("a break");
    assert_eq!(found.commits, MIGRATION..MIGRATION.plus(1));
}

#[test]
fn a_rewrite_keeps_the_former_type_of_its_column() {
    let mut deploy = Deploy::new();
    let retyped = Column {
        type_oid: Oid(23),
        type_name: "integer".to_owned(),
        ..deploy.before.columns[2].clone()
    };
    let after = deploy.after();
    after.layout.columns[1] = retyped;
    after.layout.file_node = FileNode(16500);
    after.file_writer = Some(MIGRATION_XID);
    after.column_writers.remove(&4);
    let course = deploy.follow();
    let rewritten = course.list_rewritten(MIGRATION);
    assert_eq!(list_names(rewritten.iter().copied()), ["note"]);
    assert_eq!(rewritten[0].type_oid, TEXT);

    let before = deploy.before.clone();
    let retyping = Alteration::RetypedColumn {
        column: "note".to_owned(),
        from: "text".to_owned(),
        to: "integer".to_owned(),
    };
    let alterations = deploy.revision().list_alterations(&before);
    assert!(
        alterations.iter().any(|(own, _)| *own == retyping),
        "{alterations:?}"
    );
}

#[test]
fn another_key_breaks_the_whole_table() {
    let mut deploy = Deploy::new();
    deploy.after().layout.key = vec![1];
    let course = deploy.follow();
    let found = course.find_break(|_| false).expect("a break");
    assert_eq!(found.commits, WalPosition(1200)..WalPosition(2000));
}

#[test]
fn a_renamed_table_has_both_names_only_in_the_renaming_transaction() {
    let mut deploy = Deploy::new();
    let after = deploy.after();
    after.layout.name = "sales".to_owned();
    after.name_writer = Some(MIGRATION_XID);
    let binding = deploy.follow().binding();
    let list_at = |commit| -> Vec<&str> {
        let spans = binding.names.iter();
        let spans = spans.filter(|span| span.commits.contains(&WalPosition(commit)));
        spans.map(|span| span.name.name.as_str()).collect()
    };
    assert_eq!(list_at(1499), ["orders"]);
    assert_eq!(list_at(1500), ["orders", "sales"]);
    assert_eq!(list_at(1501), ["sales"]);
}
