//! Plays the application of an accident: its deploys, its mistakes and its writer.

use std::collections::BTreeSet;
use std::time::Duration;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::script::{Accident, Step};

/// The writer's rounds before the first step, and after each one.
const ROUNDS_PER_STEP: u32 = 3;

/// The writer's pause between two rounds, while a command runs.
const PAUSE: Duration = Duration::from_millis(100);

/// What a user knows of an accident.
#[derive(Debug)]
pub(super) struct Incident {
    pub(super) since: String,
    pub(super) until: String,
    /// The numbers of the mistakes.
    pub(super) transactions: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Application<'a> {
    pub(super) accident: &'a Accident,
    session: Client,
    round: u32,
    /// The requests that have not committed yet.
    unserved: BTreeSet<&'a String>,
    /// All committed transactions except the mistakes, in order.
    history: Vec<String>,
}

impl<'a> Application<'a> {
    pub(super) fn new(accident: &'a Accident, session: Client) -> Self {
        Self {
            accident,
            session,
            round: 0,
            unserved: accident.requests.iter().collect(),
            history: Vec::new(),
        }
    }

    /// Takes the accident's steps without a pause. The writer's rounds lie between them, so that each run
    /// gives the same accident.
    pub(super) async fn stage_accident(&mut self) -> Incident {
        let since = self.read_clock().await;
        let mut transactions = Vec::new();
        self.write_rounds(ROUNDS_PER_STEP).await;
        for step in &self.accident.steps {
            match step {
                Step::Deploy(sql) => {
                    self.run_sql(sql).await;
                    self.history.push(sql.clone());
                }
                Step::Mistake(sql) => {
                    let numbered = format!("{sql}; SELECT pg_current_xact_id()");
                    transactions.extend(self.run_sql(&numbered).await);
                }
            }
            self.write_rounds(ROUNDS_PER_STEP).await;
        }
        let (name, unserved) = (&self.accident.name, &self.unserved);
        assert!(unserved.is_empty(), "{name} never commits {unserved:?}");
        Incident {
            since,
            until: self.read_clock().await,
            transactions,
        }
    }

    /// Goes on writing until a condition holds.
    pub(super) async fn write_until(&mut self, is_done: impl Fn() -> bool) {
        while !is_done() {
            self.write_rounds(1).await;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Gives the twin the deploys and the committed requests.
    pub(super) async fn replay_history(&self, twin: &Client) {
        for sql in &self.history {
            if let Err(error) = twin.batch_execute(sql).await {
                panic!("the twin of {} fails {sql}: {error:?}", self.accident.name);
            }
        }
    }

    async fn write_rounds(&mut self, count: u32) {
        for _ in 0..count {
            self.round += 1;
            for request in &self.accident.requests {
                let sql = request
                    .replace(":now", "(timestamp '2027-01-01' + :n * interval '1 s')")
                    .replace(":n", &self.round.to_string());
                if self.serve_request(&sql).await {
                    self.unserved.remove(request);
                    self.history.push(sql);
                }
            }
        }
    }

    /// Returns whether a request has committed. As with an ORM, it fails if a statement finds no row. So
    /// do the requests of a release that does not fit the present schema.
    async fn serve_request(&self, sql: &str) -> bool {
        self.run_sql("BEGIN").await;
        let answer = self.session.simple_query(sql).await;
        let is_miss = |message: &_| matches!(message, SimpleQueryMessage::CommandComplete(0));
        if answer.is_ok_and(|messages| !messages.iter().any(is_miss)) {
            return self.session.batch_execute("COMMIT").await.is_ok();
        }
        self.run_sql("ROLLBACK").await;
        false
    }

    async fn read_clock(&self) -> String {
        let now = r#"SELECT to_char(clock_timestamp(), 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#;
        self.run_sql(now).await.expect("the time")
    }

    /// Runs statements that must succeed, and returns the last value that they select.
    async fn run_sql(&self, sql: &str) -> Option<String> {
        let answer = self.session.simple_query(sql).await;
        let name = &self.accident.name;
        let messages = answer.unwrap_or_else(|error| panic!("{name} fails {sql}: {error:?}"));
        messages.iter().rev().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        })
    }
}
