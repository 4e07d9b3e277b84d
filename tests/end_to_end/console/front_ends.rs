//! One table of scenarios, played through the command line, SQL, gRPC and the browser. All four must leave the
//! same rows, or refuse for the same reason.

mod undos;

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::Server;
use holdfast_proto::wire_to_fault;
use holdfast_tests::{Output, clock, eventually};
use holdfast_types::JobState;
use serde_json::json;
use tokio::runtime::Handle;

use crate::console::browser::{client, jobs, play, shop};
use crate::console::continuous::commit;
use crate::console::fixture::Node;

const COLLECTION: &str = "external://vault/shop";

#[derive(Debug, Clone, Copy)]
enum FrontEnd {
    CommandLine,
    Sql,
    Grpc,
    Browser,
}

const FRONT_ENDS: [FrontEnd; 4] = [
    FrontEnd::CommandLine,
    FrontEnd::Sql,
    FrontEnd::Grpc,
    FrontEnd::Browser,
];

/// Each front end restores a table of its own, which has this many rows in the last backup.
const FIRST_ROWS: &str = "generate_series(1, 10)";

/// What happens just before a table is restored, and what must come of it.
struct Scenario {
    name: &'static str,
    /// `$table` stands for the table.
    sql: &'static str,
    /// Whether the request names the time before the statement.
    names_time: bool,
    is_follower_paused: bool,
    accept: &'static str,
    /// The restored rows, or the name of the shortfall that stops the request.
    expected: Result<u32, &'static str>,
}

const PLAIN: Scenario = Scenario {
    name: "",
    sql: "",
    names_time: false,
    is_follower_paused: false,
    accept: "",
    expected: Ok(0),
};

const SCENARIOS: [Scenario; 5] = [
    Scenario {
        name: "named_time",
        sql: "INSERT INTO $table SELECT generate_series(11, 20)",
        names_time: true,
        expected: Ok(10),
        ..PLAIN
    },
    Scenario {
        name: "newest",
        sql: "INSERT INTO $table SELECT generate_series(21, 30)",
        expected: Ok(30),
        ..PLAIN
    },
    Scenario {
        name: "paused",
        sql: "INSERT INTO $table SELECT generate_series(31, 40)",
        is_follower_paused: true,
        expected: Err("last-commits"),
        ..PLAIN
    },
    Scenario {
        name: "accepted",
        sql: "INSERT INTO $table SELECT generate_series(41, 50)",
        is_follower_paused: true,
        accept: "last-commits",
        expected: Ok(30),
        ..PLAIN
    },
    Scenario {
        name: "dropped",
        sql: "BEGIN; INSERT INTO $table SELECT generate_series(51, 60); COMMIT; DROP TABLE $table",
        expected: Ok(60),
        ..PLAIN
    },
];

/// A restore of one table of `shop.public`.
struct TableRestore<'a> {
    table: String,
    new_name: String,
    /// Empty: none.
    time: &'a str,
    /// Empty: none.
    accept: &'a str,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_front_end_restores_the_same_rows_or_refuses_for_the_same_reason() {
    let (node, server) = shop("--recovery-point 2s").await;
    create_tables(&node, &server).await;
    let follower = jobs(&node, "FOLLOW").await[0].id;
    let mut is_paused = false;
    for scenario in &SCENARIOS {
        if is_paused != scenario.is_follower_paused {
            is_paused = scenario.is_follower_paused;
            let verb = if is_paused { "pause --wait" } else { "resume" };
            node.holdfast(&format!("job {verb} {follower}"));
            // The tables of earlier restores start an incremental, which would store the next rows.
            eventually("no backup runs", || async {
                let backups = jobs(&node, "BACKUP").await;
                backups.iter().all(v1::Job::has_ended).then_some(())
            })
            .await;
        }
        join(FRONT_ENDS.map(|front_end| play_scenario(&node, &server, scenario, front_end)));
    }
}

/// Runs all front ends at once. They block, so each gets a thread.
fn join(playing: [impl Future<Output = ()> + Send; 4]) {
    let runtime = &Handle::current();
    std::thread::scope(|threads| {
        for future in playing {
            threads.spawn(move || runtime.block_on(future));
        }
    });
}

async fn play_scenario(node: &Node, server: &Server, scenario: &Scenario, front_end: FrontEnd) {
    let table = name_table(front_end);
    let before = clock(server).to_string();
    let sql = scenario.sql.replace("$table", &table);
    if scenario.names_time {
        commit(node, server, &sql).await;
    } else {
        server.psql("shop", &sql);
    }
    let restore = TableRestore {
        new_name: format!("{table}_{}", scenario.name),
        table,
        time: if scenario.names_time { &before } else { "" },
        accept: scenario.accept,
    };
    let refusal = front_end.restore(node, &restore).await;
    let what = format!("{} through {front_end:?}: {refusal:?}", scenario.name);
    match scenario.expected {
        Ok(rows) => {
            assert_eq!(refusal, None, "{what}");
            let count = format!("SELECT count(*), max(id) FROM {}", restore.new_name);
            assert_eq!(
                server.psql("shop", &count),
                format!("{rows}|{rows}"),
                "{what}"
            );
        }
        Err(name) => {
            let way_on = front_end.word_acceptance(name);
            assert!(refusal.is_some_and(|text| text.contains(&way_on)), "{what}");
            let exists = format!("SELECT to_regclass('{}') IS NOT NULL", restore.new_name);
            assert_eq!(server.psql("shop", &exists), "f", "{what}");
        }
    }
}

fn name_table(front_end: FrontEnd) -> String {
    format!("{front_end:?}_cart").to_lowercase()
}

async fn create_tables(node: &Node, server: &Server) {
    let create = FRONT_ENDS.map(name_table).map(|table| {
        format!(
            "CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} SELECT {FIRST_ROWS};"
        )
    });
    commit(node, server, &create.concat()).await;
    eventually("an incremental has the new tables", || async {
        let backups = jobs(node, "BACKUP").await;
        let succeeded = backups.iter().filter(|job| job.is_in(JobState::Succeeded));
        (succeeded.count() == 2).then_some(())
    })
    .await;
    commit(node, server, "SELECT").await;
}

impl FrontEnd {
    /// Runs a restore to its end. Returns the refusal, if there is one.
    async fn restore(self, node: &Node, restore: &TableRestore<'_>) -> Option<String> {
        let TableRestore {
            table,
            new_name,
            time,
            accept,
        } = restore;
        let word = |value: &str, words: String| {
            if value.is_empty() {
                String::new()
            } else {
                words
            }
        };
        match self {
            Self::CommandLine => read_refusal(node.try_holdfast(&format!(
                "restore shop --table shop.public.{table} --new-table-name {new_name} {} {}",
                word(time, format!("--as-of {time}")),
                word(accept, format!("--accept {accept}")),
            ))),
            Self::Sql => read_refusal(node.try_sql(&format!(
                "RESTORE TABLE shop.public.{table} AS {new_name} FROM LATEST IN '{COLLECTION}' {} INTO SOURCE shop {}",
                word(time, format!("AS OF SYSTEM TIME '{time}'")),
                word(accept, format!("WITH accept = ('{accept}')")),
            ))),
            Self::Grpc => restore_by_grpc(node, restore).await,
            Self::Browser => {
                let table = format!("shop.public.{table}");
                let given = json!({ "table": table, "name": new_name, "time": time, "accept": accept });
                play(node, "restoreOrRefusal", &given).as_str().map(str::to_owned)
            }
        }
    }

    /// Returns how the front end offers to accept a shortfall.
    fn word_acceptance(self, name: &str) -> String {
        match self {
            Self::CommandLine => format!("--accept {name}"),
            Self::Sql => format!("WITH accept = ('{name}')"),
            Self::Grpc => format!("[\"{name}\"]"),
            Self::Browser => format!("Go on in spite of {name}"),
        }
    }
}

fn read_refusal(output: Output) -> Option<String> {
    (output.code != 0).then_some(output.stderr)
}

async fn restore_by_grpc(node: &Node, restore: &TableRestore<'_>) -> Option<String> {
    let accept = v1::JobOption {
        name: "accept".to_owned(),
        values: vec![restore.accept.to_owned()],
    };
    let request = v1::SubmitRestoreRequest {
        from: COLLECTION.to_owned(),
        target: Some(v1::Target {
            databases: Vec::new(),
            tables: vec![format!("shop.public.{}", restore.table)],
        }),
        new_table_name: restore.new_name.clone(),
        as_of: restore.time.to_owned(),
        options: Some(v1::JobOptions {
            given: vec![accept],
        }),
        ..v1::SubmitRestoreRequest::default()
    };
    let api = client(node);
    match api.submit_restore(request).await {
        Ok(submitted) => wait_for_error(&api, submitted.job).await,
        Err(fault) => Some(format!("{:?}", fault.find_kind())),
    }
}

/// Waits for the end of a job. Returns the kind of its error, if it has failed.
async fn wait_for_error(api: &impl ControlApi, job: u64) -> Option<String> {
    let ended = eventually("the job ends", || async {
        api.get_job(job).await.ok().filter(v1::Job::has_ended)
    });
    let fault = wire_to_fault(ended.await.error?);
    Some(format!("{:?}", fault.find_kind()))
}
