//! What a cutover's command and its promotion say to each other.
//!
//! The command reaches both servers, and the promotion's worker reaches the collection. Both reach the standby, so
//! the last order and the last answer are two of its marks.

use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_layer::fingerprint::TableSum;
use holdfast_postgres_restore::Marks;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, JobId, Millis, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Findings;
use crate::change;

const ORDER: &str = "order";
const ANSWER: &str = "answer";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(super) job: JobId,
    /// The number of earlier orders to that job.
    pub(super) number: u32,
    pub(super) task: Task,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Task {
    /// Do all slow work, and move to the newest state, which must not be earlier than `time`.
    Reach { time: Timestamp },
    /// Like `Reach`, for the last time. Then add what is left, and sum some tables.
    Finish {
        time: Timestamp,
        compared: Vec<Layout>,
    },
    /// Commit.
    Open,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct OrderReply {
    pub(super) job: JobId,
    /// The number of the order that is carried out.
    pub(super) number: u32,
    /// The standby's time.
    pub(super) time: Timestamp,
    /// How long `Finish` has taken in a trial, apart from its step and its sums.
    pub(super) finishing: Millis,
    pub(super) findings: Findings,
    /// The sums that `Finish` has asked for. There is none for a partition that has other rows on this server.
    pub(super) sums: Vec<Option<TableSum>>,
}

async fn read<T: DeserializeOwned>(session: &Session, mark: &str) -> Result<Option<T>, Fault> {
    let note = Marks::of_standby().notes(session, mark).await?.pop();
    note.map(|(_, json)| from_json(json.as_bytes())).transpose()
}

async fn store(session: &Session, mark: &str, value: &impl Serialize) -> Result<(), Fault> {
    let json = to_json(value)?;
    let sql = Marks::of_standby().replacing_statement(mark, &String::from_utf8_lossy(&json));
    change(session, &sql).await
}

impl Order {
    pub(super) async fn read(session: &Session) -> Result<Option<Self>, Fault> {
        read(session, ORDER).await
    }

    pub(super) async fn store(&self, session: &Session) -> Result<(), Fault> {
        store(session, ORDER, self).await
    }

    /// Makes the job that had the last order give up.
    pub(super) async fn withdraw(session: &Session) -> Result<(), Fault> {
        let table = Marks::of_standby().table();
        change(
            session,
            &format!("DELETE FROM {table} WHERE mark = '{ORDER}'"),
        )
        .await
    }
}

impl OrderReply {
    pub(super) async fn read(session: &Session) -> Result<Option<Self>, Fault> {
        read(session, ANSWER).await
    }

    pub(super) async fn store(&self, session: &Session) -> Result<(), Fault> {
        store(session, ANSWER, self).await
    }
}
