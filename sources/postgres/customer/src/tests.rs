//! Tests of the links and of the rule, on schemas in a short notation.

use holdfast_postgres_server::layout::{Column, FileNode, Handling, Layout, Oid};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::Fault;
use holdfast_types::customer::Customer;
use proptest::prelude::*;
use std::sync::Arc;
use tokio_postgres::types::Type;

use crate::key_form::KeyForm;
use crate::tables::{DeclaredKey, LinkedTable, LinkedTables, TableColumn, TableScope};
use crate::{LinkDoubts, LinkMap, Owner, OwnerGraph, RowValues, TableBinding};

/// Reads tables such as `tasks: project_id>projects assignee_id?>users`. Each has the key `id`. A `?` allows nulls,
/// and `>` is a foreign key. All columns are text.
fn read_tables(schema: &str) -> LinkedTables {
    let mut tables = LinkedTables::default();
    let mut keys = Vec::new();
    for line in schema.split(';') {
        let (name, words) = line.trim().split_once(':').expect("a table");
        let mut columns = Vec::new();
        for word in std::iter::once("id").chain(words.split_whitespace()) {
            let (column, parent) = word.split_once('>').unwrap_or((word, ""));
            let name = column.trim_end_matches('?').to_owned();
            if !parent.is_empty() {
                keys.push((
                    tables.all.len(),
                    name.clone(),
                    QualifiedName::new("public", parent),
                ));
            }
            columns.push(TableColumn {
                name,
                form: KeyForm::Text,
                not_null: !column.ends_with('?'),
            });
        }
        tables.add(LinkedTable {
            name: QualifiedName::new("public", name),
            columns,
            key: vec![0],
            is_partitioned: false,
            scope: TableScope::Linked,
        });
    }
    for (table, column, parent) in keys {
        tables.foreign_keys.push(DeclaredKey {
            table,
            columns: vec![column],
            parent: tables.by_name[&parent],
            parent_columns: vec!["id".to_owned()],
        });
    }
    tables
}

/// `options` are the named rows, and then links.
fn map_links(schema: &str, options: &str) -> Result<Arc<LinkMap>, Fault> {
    let mut words = options.split_whitespace().map(str::to_owned);
    let customer = Customer {
        rows: words.next().into_iter().collect(),
        links: words.collect(),
    };
    LinkMap::of_tables(read_tables(schema), &customer.read()?).map(Arc::new)
}

fn describe(map: &LinkMap, table: &str) -> String {
    let table = map
        .find_named(&QualifiedName::new("public", table))
        .expect(table);
    map.describe_path(table).path
}

/// Reads a row such as `tasks 1 7 -`, in which `-` is null.
fn read_row(map: &Arc<LinkMap>, text: &str) -> (TableBinding, Tuple) {
    let mut words = text.split_whitespace();
    let name = words.next().expect("a table");
    let table = map
        .find_named(&QualifiedName::new("public", name))
        .expect(name);
    let columns = map.tables.all[table]
        .columns
        .iter()
        .zip(1..)
        .map(|(own, attnum)| Column {
            attnum,
            name: own.name.clone(),
            type_oid: Oid(Type::TEXT.oid()),
            typmod: -1,
            type_name: "text".to_owned(),
            collation: None,
            not_null: own.not_null,
            as_text: false,
        });
    let layout = Layout {
        oid: Oid(1),
        schema: "public".to_owned(),
        name: name.to_owned(),
        file_node: FileNode(1),
        columns: columns.collect(),
        key: vec![0],
        generated: Vec::new(),
        filter: None,
        handling: Handling::Keyed,
    };
    let fields: Vec<_> = words
        .map(|word| {
            if word == "-" {
                Field::Null
            } else {
                Field::Value(word.as_bytes())
            }
        })
        .collect();
    (
        TableBinding::of(map, &layout).expect(name),
        Tuple::build(fields.into_iter()).expect(text),
    )
}

/// Returns the owner of each row, and the problems.
fn judge(map: &Arc<LinkMap>, rows: &[impl AsRef<str>]) -> (Vec<Owner>, String) {
    let mut rows: Vec<_> = rows
        .iter()
        .map(|text| read_row(map, text.as_ref()))
        .collect();
    let mut graph = OwnerGraph::new(map);
    for (binding, row) in &mut rows {
        graph
            .add_row(binding, &RowValues::of(row.bytes()))
            .expect("room");
    }
    graph.solve();
    let mut doubts = LinkDoubts::default();
    let mut owners = Vec::new();
    for (binding, row) in &mut rows {
        let row = RowValues::of(row.bytes());
        owners.push(graph.judge(binding, &row));
        doubts.add_disputed_row(&graph, binding, &row);
        doubts.note_unknown_type(binding, &row);
    }
    let problems = doubts.describe(map, "left out");
    (
        owners,
        problems
            .iter()
            .map(|problem| format!("{problem}\n"))
            .collect(),
    )
}

const TEAMS: &str = "orgs: owner_id?>users default_project_id?>projects parent_id?>orgs; users: org_id>orgs; \
    projects: org_id>orgs; tasks: project_id>projects assignee_id?>users; comments: task_id>tasks user_id>users; \
    events: org_id task_id; files: holder_type holder_id; folders: project_id? parent_id?; plans: name; notes: tenant_ref";

#[test]
fn a_path_does_not_lead_over_a_link_that_does_not_decide() {
    let schema = "orgs: name; users: org_id>orgs; projects: org_id>orgs; \
        tasks: assignee_id?>users project_id>projects; comments: task_id>tasks";
    let map = map_links(schema, "orgs=7").expect("a map");
    assert_eq!(
        describe(&map, "comments"),
        "task_id → tasks → projects → orgs"
    );
}

#[test]
fn required_links_decide_and_guesses_are_marked() {
    let map = map_links(TEAMS, "orgs=7").expect("a map");
    for (table, path) in [
        ("orgs", "the named rows"),
        ("tasks", "project_id → projects → orgs"),
        (
            "comments",
            "task_id → tasks → projects → orgs, and user_id → users → orgs",
        ),
        ("events", "org_id (guessed) → orgs"),
        ("files", "holder_id (guessed) → the table in holder_type"),
        ("plans", ""),
    ] {
        assert_eq!(describe(&map, table), path, "{table}");
    }
    let forgotten: Vec<_> = (0..map.roles.len())
        .filter_map(|table| map.find_forgotten_link(table))
        .collect();
    assert_eq!(forgotten.len(), 1, "{forgotten:?}");
    assert!(
        forgotten[0]
            .remedy
            .contains("`--link notes.tenant_ref=PARENT`"),
        "{forgotten:?}"
    );
}

#[test]
fn a_project_does_not_own_the_organisation_that_remembers_it() {
    let map = map_links(TEAMS, "projects=1").expect("a map");
    assert_eq!([describe(&map, "orgs"), describe(&map, "users")], ["", ""]);
    assert_eq!(describe(&map, "comments"), "task_id → tasks → projects");
    assert!(
        map.list_notes()
            .concat()
            .contains("`--link orgs.default_project_id=projects`")
    );
}

#[test]
fn a_guest_makes_a_dispute_that_the_offered_link_settles() {
    let rows = [
        "users 1 7",
        "users 2 9",
        "projects 1 7",
        "tasks 1 1 2",
        "comments 1 1 1",
        "comments 2 1 2",
    ];
    let (owners, problems) = judge(&map_links(TEAMS, "orgs=7").expect("a map"), &rows);
    assert_eq!(
        owners[3..],
        [Owner::Customer, Owner::Customer, Owner::Disputed]
    );
    assert!(
        problems.contains("`--link comments.user_id=` lets task_id decide"),
        "{problems}"
    );
    let settled = judge(
        &map_links(TEAMS, "orgs=7 comments.user_id=").expect("a map"),
        &rows,
    );
    assert_eq!((settled.0[5], settled.1.as_str()), (Owner::Customer, ""));
}

#[test]
fn a_type_that_names_no_table_is_a_problem_until_it_is_explained() {
    let rows = [
        "users 1 7",
        "files 1 User 1",
        "files 2 Principal 1",
        "files 3 Plan 1",
    ];
    let (owners, problems) = judge(&map_links(TEAMS, "orgs=7").expect("a map"), &rows);
    assert_eq!(owners[1..], [Owner::Customer, Owner::Nobody, Owner::Nobody]);
    assert!(
        problems.contains("`--link files.holder_type:Principal=TABLE`"),
        "{problems}"
    );
    let explained = judge(
        &map_links(TEAMS, "orgs=7 files.holder_type:Principal=users").expect("a map"),
        &rows,
    );
    assert_eq!(
        (explained.0[2], explained.1.as_str()),
        (Owner::Customer, "")
    );
}

#[test]
fn the_children_of_a_named_row_belong_to_it_only_on_request() {
    let rows = ["orgs 7 - - 1", "orgs 8 - - 7", "orgs 1 - - -", "users 1 8"];
    for (options, child) in [
        ("orgs=7", Owner::Another),
        ("orgs=7 orgs.parent_id=orgs", Owner::Customer),
    ] {
        let (owners, _) = judge(&map_links(TEAMS, options).expect("a map"), &rows);
        assert_eq!(
            owners,
            [Owner::Customer, child, Owner::Another, child],
            "{options}"
        );
    }
}

#[test]
fn names_that_mislead_are_not_taken_for_links() {
    let schema = "orgs: name; devices: org_id>orgs device_id; news: org_id; issues: org_id; flows: new_status_id; \
        sessions: login_key; clients: org_id? client_id client_type; ties: issue_from_id issue_to_id; \
        tags: org_id? content_type_id object_id";
    let map = map_links(schema, "orgs=7 ties.issue_from_id=issues").expect("a map");
    let find = |name| {
        map.find_named(&QualifiedName::new("public", name))
            .expect(name)
    };
    assert!(map.list_guesses(find("devices")).is_empty());
    assert_eq!(map.list_guesses(find("clients")), ["clients.org_id → orgs"]);
    assert_eq!(map.find_forgotten_link(find("sessions")), None);
    for (table, offer) in [
        ("flows", "flows.new_status_id=PARENT"),
        ("ties", "ties.issue_to_id=issues"),
        (
            "tags",
            "tags(content_type_id,object_id):CONTENT_TYPE_ID=PARENT",
        ),
    ] {
        let problem = map.find_forgotten_link(find(table)).expect(table);
        assert!(problem.remedy.contains(offer), "{problem}");
    }
}

#[test]
fn a_forgotten_link_is_found_from_the_tables_below_it() {
    let schema = "orgs: name; boards: above_ref; cards: board_id>boards parent_id?>cards";
    for (options, expected) in [("orgs=7", Some("public.boards")), ("orgs=7 boards=", None)] {
        let map = map_links(schema, options).expect("a map");
        let cards = map.find_named(&QualifiedName::new("public", "cards"));
        let problem = map.find_forgotten_path(cards.expect("the cards"));
        let table = problem.map(|problem| problem.table);
        assert_eq!(table.as_deref(), expected, "{options}");
    }
}

#[test]
fn a_mistyped_option_names_the_way_out() {
    for (options, expected) in [
        ("org=7", "perhaps you mean public.orgs"),
        ("orgs.slug=7", "it has id, owner_id"),
        ("orgs=(1,2)", "parentheses"),
        ("orgs=7 notes=users", "notes.COLUMN=PARENT"),
        ("orgs=7 orgs=", "only with its keys"),
        ("orgs=7 notes.tenant_ref:A=users", "notes(kind,target)"),
    ] {
        let fault = map_links(TEAMS, options).expect_err(options);
        assert!(
            fault.hint.as_deref().unwrap_or_default().contains(expected),
            "{options}: {fault:?}"
        );
    }
}

proptest! {
    /// A folder has the owner of its project and of its parent. The parents may form cycles.
    #[test]
    fn a_folder_has_the_owners_of_all_projects_above_it(
        folders in prop::collection::vec((prop::option::weighted(0.3, 0..3_usize), prop::option::of(0..12_usize)), 12)
    ) {
        let spell = |value: &Option<usize>| value.map_or("-".to_owned(), |value| value.to_string());
        let lines = folders.iter().enumerate();
        let lines = lines.map(|(id, (project, parent))| format!("folders {id} {} {}", spell(project), spell(parent)));
        let rows: Vec<_> = lines.chain(["projects 0 7".to_owned(), "projects 1 9".to_owned()]).collect();
        let (owners, _) = judge(&map_links(TEAMS, "orgs=7").expect("a map"), &rows);
        for (id, owner) in owners.iter().take(folders.len()).enumerate() {
            let above = std::iter::successors(Some(id), |id| folders[*id].1).take(folders.len());
            let projects = above.filter_map(|id| folders[id].0);
            let expected = projects.map(|project| [Owner::Customer, Owner::Another, Owner::Nobody][project]);
            prop_assert_eq!(*owner, expected.fold(Owner::Nobody, Owner::join));
        }
    }
}
