//! Tests of the links and of the rule, on schemas in a short notation.

use holdfast_postgres_server::layout::{Column, FileNode, Handling, Layout, Oid};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::customer::Customer;
use holdfast_types::{Fault, Timestamp};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_postgres::types::Type;

use crate::fates::Fates;
use crate::key_form::KeyForm;
use crate::tables::{DeclaredKey, LinkedTable, LinkedTables, TableColumn, TableScope};
use crate::{
    LinkDoubts, LinkMap, LinkSurvey, LossSearch, Owner, OwnerGraph, RowValues, TableBinding,
};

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
                allows_null: column.ends_with('?'),
            });
        }
        tables.add(LinkedTable {
            name: QualifiedName::new("public", name),
            columns,
            key: vec![0],
            unique_keys: Vec::new(),
            ancestor: None,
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
            leaves_null: false,
        });
    }
    tables
}

/// `options` are the named rows, and then links.
fn map_links(schema: &str, options: &str) -> Result<Arc<LinkMap>, Fault> {
    survey_links(schema, options, &[])
}

/// Like [`map_links`], with rows against which the guesses are checked.
fn survey_links(schema: &str, options: &str, rows: &[&str]) -> Result<Arc<LinkMap>, Fault> {
    let mut words = options.split_whitespace().map(str::to_owned);
    let customer = Customer {
        rows: words.next().into_iter().collect(),
        links: words.collect(),
    };
    let mut survey = LinkSurvey::of_tables(read_tables(schema), &customer.read()?)?;
    let mut keys = BTreeSet::new();
    for text in rows {
        let (binding, row) = read_row(survey.map(), text);
        let row = RowValues::of(row.bytes());
        survey.add_row(&binding, &row);
        let targets = survey.map().targets.iter().enumerate();
        let own = targets.filter(|(_, target)| target.table == binding.table);
        keys.extend(own.filter_map(|(target, _)| binding.read_key(&row, target)));
    }
    Ok(Arc::new(survey.conclude(&mut |key| keys.contains(&key))))
}

fn list_doubts(map: &LinkMap) -> String {
    let doubts = (0..map.roles.len()).flat_map(|table| map.list_doubts(table, true));
    doubts.map(|problem| format!("{problem}\n")).collect()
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
    bookings: task_id>tasks user_id>users; events: org_id task_id; files: holder_type holder_id; folders: project_id? parent_id?; plans: name; notes: tenant_ref";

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
        ("comments", "task_id → tasks → projects → orgs"),
        ("events", "org_id (guessed) → orgs"),
        ("files", "holder_id (guessed) → the table in holder_type"),
        ("plans", ""),
    ] {
        assert_eq!(describe(&map, table), path, "{table}");
    }
    let doubts = list_doubts(&map);
    assert!(
        doubts.lines().count() == 1 && doubts.contains("`--link notes.tenant_ref=TABLE`"),
        "{doubts}"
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
fn a_guests_comment_goes_with_its_task_and_a_booking_is_disputed() {
    let rows = [
        "users 2 9",
        "projects 1 7",
        "tasks 1 1 2",
        "comments 1 1 2",
        "bookings 1 1 2",
    ];
    let (owners, problems) = judge(&map_links(TEAMS, "orgs=7").expect("a map"), &rows);
    assert_eq!(
        owners[2..],
        [Owner::Customer, Owner::Customer, Owner::Disputed]
    );
    assert!(
        problems.contains("`--link bookings.user_id=` lets task_id decide"),
        "{problems}"
    );
    let settled = judge(
        &map_links(TEAMS, "orgs=7 bookings.user_id=").expect("a map"),
        &rows,
    );
    assert_eq!((settled.0[4], settled.1.as_str()), (Owner::Customer, ""));
}

#[test]
fn a_guessed_0_means_nobody_unless_a_customer_has_that_key() {
    let owner = |orgs: &[&str]| {
        let rows = [orgs, &["events 1 7", "events 2 0"]].concat();
        let map = survey_links("orgs: name; events: org_id", "orgs=7", &rows).expect("a map");
        judge(&map, &rows).0.pop()
    };
    assert_eq!(owner(&["orgs 7"]), Some(Owner::Nobody));
    assert_eq!(owner(&["orgs 7", "orgs 0"]), Some(Owner::Another));
}

#[test]
fn the_values_confirm_a_guess_or_stop_it() {
    const RANDOM: &str = "cmd3kq81x0000uvw9h4c2";
    let schema = "orgs: name; clients: org_id>orgs; oauth_clients: name; tokens: client_id?; boards: above_ref?";
    let parents = [
        "orgs 7",
        "clients 1 7",
        "clients 2 7",
        "oauth_clients 2",
        "oauth_clients 3",
    ];
    let (random_parent, random_child) =
        (format!("clients {RANDOM} 7"), format!("boards 1 {RANDOM}"));
    for (rows, table, path, doubt) in [
        (
            &["tokens 1 1", "boards 1 -"][..],
            "tokens",
            "client_id (guessed) → clients → orgs",
            "",
        ),
        (&["tokens 1 3", "boards 1 x"], "tokens", "", ""),
        (
            &["tokens 1 2"],
            "tokens",
            "",
            "`--link tokens.client_id=clients` or `--link tokens.client_id=oauth_clients`",
        ),
        (
            &["tokens 1 1", "tokens 2 80", "tokens 3 90"],
            "tokens",
            "",
            "clients, which has only 1 of 3 values",
        ),
        (
            &["boards 1 1"],
            "boards",
            "",
            "`--link boards.above_ref=clients`",
        ),
        (
            &[&random_parent, &random_child],
            "boards",
            "above_ref (guessed) → clients → orgs",
            "",
        ),
    ] {
        let map = survey_links(schema, "orgs=7", &[&parents, rows].concat()).expect("a map");
        let doubts = list_doubts(&map);
        assert_eq!(describe(&map, table), path, "{rows:?}");
        assert!(
            doubts.contains(doubt) && doubts.is_empty() == doubt.is_empty(),
            "{rows:?}: {doubts}"
        );
    }
}

#[test]
fn a_type_is_resolved_by_its_values() {
    let schema = "orgs: name; items: org_id>orgs; billing_plans: org_id>orgs; shop_order: org_id>orgs; \
        django_content_type: app_label model; versions: item_kind item_id; \
        tags: content_type_id object_id; fees: item_id org_type org_id";
    let rows = [
        "orgs 7",
        "items 1 7",
        "billing_plans 1 9",
        "shop_order 1 7",
        "django_content_type 5 shop order",
        "versions 1 Item 1",
        "versions 2 Plan 1",
        "tags 1 5 1",
        "fees 1 - paid 7",
    ];
    let (owners, problems) = judge(
        &survey_links(schema, "orgs=7", &rows).expect("a map"),
        &rows,
    );
    assert_eq!(
        owners[5..],
        [
            Owner::Customer,
            Owner::Another,
            Owner::Customer,
            Owner::Customer
        ]
    );
    assert_eq!(problems, "");
}

/// Returns the fate of each row, with `*` for a null and `+` for its secrets.
fn copy(schema: &str, options: &str, rows: &[&str]) -> String {
    let map = survey_links(schema, options, rows).expect("a map");
    let mut graph = OwnerGraph::new(&map);
    graph.has_all_links = true;
    let mut all = Vec::new();
    for text in rows {
        let (mut binding, row) = read_row(&map, text);
        all.push(
            graph
                .read_facts(&mut binding, &RowValues::of(row.bytes()), None)
                .expect("room"),
        );
        graph
            .add_facts(all[all.len() - 1].clone(), 1)
            .expect("room");
    }
    graph.solve();
    let fates = Fates::decide(&graph);
    let show = |facts| match fates.rows.get(facts) {
        None => "-".to_owned(),
        Some(fate) => format!(
            "{:?}{}{}",
            fate.reason,
            "*".repeat(fate.cuts.len()),
            "+".repeat(fate.has_own_secrets.into())
        ),
    };
    all.iter().map(show).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_copy_has_members_and_shared_rows_and_no_stranger() {
    let schema = "orgs: name; users: email; memberships: org_id>orgs user_id>users; settings: user_id>users; \
        tasks: org_id>orgs author_id>users assignee_id?>users; templates: org_id?>orgs created_by?>users; \
        parts: template_id>templates; audit_logs: org_id?>orgs";
    let people = [
        "orgs 7", "orgs 9", "users 1", "users 2", "users 3", "users 4",
    ];
    let memberships = [
        "memberships 1 7 1",
        "memberships 2 7 2",
        "memberships 3 9 2",
        "memberships 4 9 3",
    ];
    for (rows, expected) in [
        (
            &["settings 1 1", "settings 2 2", "settings 3 3"][..],
            "Personal+ Personal - - Personal+ - -",
        ),
        (&["tasks 1 7 3 4"], "Personal+ Personal Placeholder - Own*+"),
        (
            &[
                "templates 1 - 4",
                "parts 1 1",
                "templates 2 - 3",
                "parts 2 2",
            ],
            "Personal+ Personal - - Shared* Shared - -",
        ),
        (&["audit_logs 1 -"], "Personal+ Personal - - -"),
    ] {
        let fates = copy(
            schema,
            "orgs=7",
            &[&people[..2], &memberships, &people[2..], rows].concat(),
        );
        assert_eq!(fates, format!("Own+ - Own+ Own - - {expected}"), "{rows:?}");
    }
}

#[test]
fn the_copy_of_a_project_has_no_other_organisation() {
    let schema = "orgs: email; projects: org_id>orgs owner_id>users; users: email; seats: org_id>orgs user_id>users; \
        labels: org_id>orgs project_id?>projects";
    let rows = [
        "projects 1 7 1",
        "orgs 7",
        "orgs 9",
        "users 1",
        "seats 1 7 1",
        "seats 2 9 1",
        "labels 1 7 -",
        "labels 2 9 -",
    ];
    assert_eq!(
        copy(schema, "projects=1", &rows),
        "Own Needed - Personal Personal - Shared -"
    );
}

#[test]
fn a_click_is_one_deletion_and_a_logout_is_none() {
    let schema = "orgs: name; projects: org_id>orgs name deleted_at?; tasks: project_id>projects; \
        api_tokens: org_id>orgs; payments: org_id>orgs";
    let map = map_links(schema, "orgs=7").expect("a map");
    // Each change has its second, and its old and its new row.
    let changes = [
        (1, "tasks 1 1", ""),
        (2, "tasks 2 1", ""),
        (3, "projects 1 7 Website -", ""),
        (20, "api_tokens 1 7", ""),
        (40, "tasks 3 2", ""),
        (40, "", "payments 1 7"),
        (60, "projects 2 7 Blog -", "projects 2 7 Blog today"),
        (80, "projects 3 9 Theirs -", ""),
    ];
    let read = |text: &str| (!text.is_empty()).then(|| read_row(&map, text));
    let mut graph = OwnerGraph::new(&map);
    for (mut binding, row) in changes.iter().filter_map(|(_, old, _)| read(old)) {
        graph
            .add_row(&mut binding, &RowValues::of(row.bytes()))
            .expect("room");
    }
    graph.solve();
    let mut search = LossSearch::new(&map);
    for (commit, old, new) in changes {
        let rows = [old, new].map(read);
        let mut binding = rows.iter().flatten().next().expect("a row").0.clone();
        let rows = rows
            .each_ref()
            .map(|own| Some(RowValues::of(own.as_ref()?.1.bytes())));
        search.add_change(
            &graph,
            &mut binding,
            commit,
            rows.each_ref().map(Option::as_ref),
        );
    }
    let times = changes.map(|(second, ..)| (second, Timestamp::from_millis(second * 1000)));
    let losses = search.finish(&times.into());
    let lines = losses
        .deletions
        .iter()
        .map(|own| (own.name.as_str(), own.dependents, own.transactions));
    assert_eq!(
        lines.collect::<Vec<_>>(),
        [("Website", 2, 3), ("Blog", 0, 1)]
    );
    assert_eq!(
        (losses.commits, losses.edits),
        ([1, 2, 3, 60].into(), [20, 40].into())
    );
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
    let schema = "orgs: name; devices: org_id>orgs device_id; news: org_id; sessions: login_key; \
        clients: org_id? client_id client_type; hooks: stripe_org_id";
    let rows = [
        "orgs 7",
        "news 1 7",
        "sessions 1 7",
        "clients 1 7 abc public",
        "hooks 1 cus_1",
    ];
    let map = survey_links(schema, "orgs=7", &rows).expect("a map");
    assert_eq!(describe(&map, "devices"), "org_id → orgs");
    assert_eq!(
        judge(&map, &rows).0[2..],
        [Owner::Nobody, Owner::Customer, Owner::Nobody]
    );
    assert_eq!(list_doubts(&map), "");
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
