//! The scenarios of an undo.

use holdfast_client::{ControlApi, changes::plan_undo, v1};
use holdfast_postgres_testing::Server;
use serde_json::json;

use super::{COLLECTION, FRONT_ENDS, FrontEnd, join, name_table, read_refusal, wait_for_error};
use crate::console::browser::{client, play, shop};
use crate::console::continuous::commit;
use crate::console::fixture::Node;

/// An accident in a table with the prices 1, 2 and 3, and what must come of its undo.
struct Scenario {
    /// `$table` stands for the table.
    accident: &'static str,
    later: &'static str,
    accepts_conflicts: bool,
    is_refused: bool,
    prices: &'static str,
}

const WRONG_PRICES: Scenario = Scenario {
    accident: "UPDATE $table SET price = 0",
    later: "UPDATE $table SET price = price + 12 WHERE id = 1",
    accepts_conflicts: false,
    is_refused: false,
    prices: "",
};

const SCENARIOS: [Scenario; 3] = [
    Scenario {
        accident: "DELETE FROM $table WHERE id < 3",
        later: "INSERT INTO $table VALUES (4, 4)",
        prices: "1 2 3 4",
        ..WRONG_PRICES
    },
    Scenario {
        is_refused: true,
        prices: "12 0 0",
        ..WRONG_PRICES
    },
    Scenario {
        accepts_conflicts: true,
        prices: "12 2 3",
        ..WRONG_PRICES
    },
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_front_end_undoes_the_same_rows_or_refuses_for_the_same_reason() {
    let (node, server) = shop("--recovery-point 2s").await;
    let mut create = String::new();
    for number in 0..SCENARIOS.len() {
        for table in FRONT_ENDS.map(name_table) {
            create += &format!(
                "CREATE TABLE {table}_{number} (id int PRIMARY KEY, price int);
                 INSERT INTO {table}_{number} VALUES (1, 1), (2, 2), (3, 3);"
            );
        }
    }
    commit(&node, &server, &create).await;
    for number in 0..SCENARIOS.len() {
        join(FRONT_ENDS.map(|front_end| play_scenario(&node, &server, number, front_end)));
    }
}

async fn play_scenario(node: &Node, server: &Server, number: usize, front_end: FrontEnd) {
    let scenario = &SCENARIOS[number];
    let table = format!("{}_{number}", name_table(front_end));
    let run = |sql: &str| server.psql("shop", &sql.replace("$table", &table));
    let transaction = run(&format!(
        "BEGIN; {}; SELECT pg_current_xact_id(); COMMIT",
        scenario.accident
    ));
    run(scenario.later);
    let conflicts = format!("conflicts:public.{table}");
    let accept = scenario.accepts_conflicts.then_some(conflicts.as_str());
    let refusal = front_end.undo(node, &transaction, accept).await;
    let what = format!("{table}: {refusal:?}");
    assert_eq!(refusal.is_some(), scenario.is_refused, "{what}");
    let way_on = front_end.word_acceptance(&conflicts);
    assert!(refusal.is_none_or(|text| text.contains(&way_on)), "{what}");
    let prices = run("SELECT string_agg(price::text, ' ' ORDER BY id) FROM $table");
    assert_eq!(prices, scenario.prices, "{what}");
}

impl FrontEnd {
    /// Runs an undo to its end. Returns the refusal, if there is one.
    async fn undo(self, node: &Node, transaction: &str, accept: Option<&str>) -> Option<String> {
        match self {
            Self::CommandLine => read_refusal(node.try_holdfast(&format!(
                "undo shop --transaction {transaction} --yes {}",
                accept.map_or(String::new(), |name| self.word_acceptance(name))
            ))),
            Self::Sql => read_refusal(node.try_sql(&format!(
                "UNDO TRANSACTION {transaction} IN '{COLLECTION}' INTO SOURCE shop {}",
                accept.map_or(String::new(), |name| self.word_acceptance(name))
            ))),
            Self::Grpc => undo_by_grpc(node, transaction, accept).await,
            Self::Browser => {
                let given = json!({ "transaction": transaction, "accept": accept });
                let refusal = play(node, "undoOrRefusal", &given);
                refusal.as_str().map(str::to_owned)
            }
        }
    }
}

async fn undo_by_grpc(node: &Node, transaction: &str, accept: Option<&str>) -> Option<String> {
    let request = v1::UndoRequest {
        scope: Some(v1::ChangeScope {
            collection: COLLECTION.to_owned(),
            transaction: transaction.to_owned(),
            ..v1::ChangeScope::default()
        }),
        into_source: "shop".to_owned(),
        accept: accept.into_iter().map(str::to_owned).collect(),
        ..v1::UndoRequest::default()
    };
    let api = client(node);
    plan_undo(&api, request.clone()).await.expect("a plan");
    // A client may ignore the plan's refusal, so the job must refuse too.
    let submitted = api.submit_undo(request).await.expect("a job");
    wait_for_error(&api, submitted.job).await
}
