//! Audits restores of the log-based source, at the ends of layers and at instants inside them.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres::server::layout::WalPosition;
use holdfast_types::{ErrorCode, Fault, Hlc};
use std::collections::BTreeSet;
use std::time::Duration;

use super::{Audit, DatabaseRows, RESTORE_EQUALS, WHOLE, difference};
use crate::bank::{ACCOUNTS, DATABASE};
use crate::model::{
    ModelDatabase, ModelRow, ModelRows, ModelServer, ServerWorkload, UNKNOWN_IN_LAYER,
    UNKNOWN_IN_LOG, workload,
};
use crate::oracle::is_terminal;
use crate::outcome::Failure;
use crate::places::{LOG_SOURCE, LOG_SPARE, server_address};
use crate::script::surely;
use crate::trace;

const NAMED: &str =
    "a restore is refused only for requested objects that the backup lacks, and names them";

/// The part of the logged source that is restored.
pub(super) enum RestoreScope {
    /// Its database.
    Database,
    /// These tables of it.
    Tables(Vec<String>),
}

/// The tables for which a restore was refused.
struct TableRefusal {
    tables: BTreeSet<String>,
    /// Whether the log lacks them, so that a complete point could have been used.
    is_from_log: bool,
}

impl TableRefusal {
    /// Parses the error of a restore.
    fn parse(message: &str) -> Option<Self> {
        let from_log = message.split_once(UNKNOWN_IN_LOG);
        let (_, names) = from_log.or_else(|| message.split_once(UNKNOWN_IN_LAYER))?;
        Some(Self {
            tables: names.split_whitespace().map(ToOwned::to_owned).collect(),
            is_from_log: from_log.is_some(),
        })
    }
}

impl Audit<'_> {
    /// Restores a chain of the log-based source, and compares each member with its log.
    pub(super) async fn restore_log(
        &mut self,
        chain: (&str, &str),
        at: &str,
    ) -> Result<(), Failure> {
        let (name, what) = self.next_copy(chain.1, at);
        let target = RestoreScope::Database;
        let answer = self.submit_log_restore(&name, chain, at, &target).await?;
        let answer = answer.map_err(|fault| {
            Failure::Liveness(format!(
                "L1: {what} was refused after all faults were healed: {fault}"
            ))
        })?;
        self.script.succeed(answer.job, &what).await?;
        self.compare_log(&name, &what)?;
        self.script.progress.mark("logged restores compared");
        Ok(())
    }

    /// Restores and compares an instant inside a layer with history. The instant may not be
    /// covered, if the members were not read that far.
    pub(super) async fn restore_log_inside(
        &mut self,
        chain: (&str, &str),
        layer: &v1::Layer,
    ) -> Result<(), Failure> {
        let instant = self.instant(layer)?;
        if self.restore_log_at(chain, instant).await?.is_err() {
            self.script.progress.mark("instants not covered");
        }
        Ok(())
    }

    /// Restores and compares an instant. If some tables are unknown then, the restore must name
    /// them, and the rest are restored as tables. The inner error means that the instant is not
    /// covered at all.
    pub(super) async fn restore_log_at(
        &mut self,
        chain: (&str, &str),
        instant: Hlc,
    ) -> Result<Result<(), Fault>, Failure> {
        let mut tables = self.list_tables();
        let mut target = RestoreScope::Database;
        while !tables.is_empty() {
            let unknown = match self.restore_scope_at(chain, instant, &target).await? {
                Ok(unknown) if unknown.is_empty() => break,
                Ok(unknown) => unknown,
                Err(fault) => return Ok(Err(fault)),
            };
            let before = tables.len();
            tables.retain(|name| !unknown.contains(*name));
            if tables.len() == before {
                let full = chain.1;
                let seen =
                    format!("restore of {tables:?} from {full} as of {instant} lacks {unknown:?}");
                return Err(Failure::safety("D4", NAMED, seen));
            }
            target = RestoreScope::Tables(tables.iter().map(ToString::to_string).collect());
        }
        Ok(Ok(()))
    }

    /// Restores and compares an instant or an earlier state, unless the restore is refused. Returns
    /// the tables that are unknown at the instant. The inner error means that the instant is not
    /// covered at all.
    pub(super) async fn restore_scope_at(
        &mut self,
        chain: (&str, &str),
        instant: Hlc,
        target: &RestoreScope,
    ) -> Result<Result<BTreeSet<String>, Fault>, Failure> {
        let at = instant.to_string();
        let (name, what) = self.next_copy(chain.1, &at);
        let answer = match self.submit_log_restore(&name, chain, &at, target).await? {
            Ok(answer) => answer,
            Err(fault) => return Ok(Err(fault)),
        };
        if let Some(refusal) = self.wait_for_refusal(answer.job, &what).await? {
            if refusal.is_from_log {
                self.check_refusal(chain.1, instant.wall)?;
            }
            self.script.progress.mark("instants refused by name");
            return Ok(Ok(refusal.tables));
        }
        let mut unknown = BTreeSet::new();
        for region in &self.script.config.members {
            let restored = self.find_server(LOG_SPARE, region)?.database(&name);
            if let Some(state) = restored.and_then(|restored| restored.earlier) {
                self.check_earlier_state((chain.1, region), instant.wall, &state)?;
                unknown.extend(state.gaps);
            }
        }
        let (tables, mark) = match target {
            RestoreScope::Database => (self.list_tables(), "instants inside layers compared"),
            RestoreScope::Tables(tables) => (
                tables.iter().map(String::as_str).collect(),
                "tables as of instants inside layers compared",
            ),
        };
        self.compare_log_at(&name, &what, instant, &tables)?;
        if unknown.is_empty() {
            self.script.progress.mark(mark);
        }
        Ok(Ok(unknown))
    }

    /// Waits for a restore. Returns the tables that it was refused for, if any.
    async fn wait_for_refusal(
        &self,
        job: u64,
        what: &str,
    ) -> Result<Option<TableRefusal>, Failure> {
        loop {
            let seen = surely(|| self.script.client.get_job(job)).await?;
            let error = seen.error.as_ref();
            let refusal = error.and_then(|fault| TableRefusal::parse(&fault.message));
            match (seen.state.as_str(), refusal) {
                ("succeeded", _) => return Ok(None),
                ("failed", Some(refusal)) => return Ok(Some(refusal)),
                _ if is_terminal(&seen) => {
                    return Err(Failure::Liveness(format!(
                        "L1: after all faults were healed, {what} ended as {}: {:?}",
                        seen.state, seen.error
                    )));
                }
                _ => tokio::time::sleep(Duration::from_millis(250)).await,
            }
        }
    }

    fn list_tables(&self) -> BTreeSet<&'static str> {
        let tables = workload::tables(&self.script.config).iter();
        tables.map(|(_, name)| *name).collect()
    }

    pub(super) fn find_server(&self, source: &str, region: &str) -> Result<&ModelServer, Failure> {
        let server = self.script.servers.get(&server_address(source, region));
        server.ok_or_else(|| Failure::Harness(format!("there is no server in {region}")))
    }

    fn next_copy(&mut self, chain: &str, at: &str) -> (String, String) {
        self.restores += 1;
        let name = format!("audit_{}", self.restores);
        (name, format!("restore of {chain} as of {at}"))
    }

    /// Submits a restore. The inner error means that the instant is not covered.
    async fn submit_log_restore(
        &self,
        name: &str,
        (collection, chain): (&str, &str),
        at: &str,
        target: &RestoreScope,
    ) -> Result<Result<v1::SubmitJobResponse, Fault>, Failure> {
        let (databases, tables, new_db_name, into_db) = match target {
            RestoreScope::Database => (vec![DATABASE.to_owned()], Vec::new(), name, ""),
            RestoreScope::Tables(tables) => {
                let tables = tables
                    .iter()
                    .map(|table| format!("{DATABASE}.public.{table}"));
                (Vec::new(), tables.collect(), "", name)
            }
        };
        let request = v1::SubmitRestoreRequest {
            request_key: name.to_owned(),
            from: collection.to_owned(),
            more_from: self.script.config.further_stores(collection),
            subdir: chain.to_owned(),
            as_of: at.to_owned(),
            into_source: LOG_SPARE.to_owned(),
            target: Some(v1::Target { databases, tables }),
            new_db_name: new_db_name.to_owned(),
            into_db: into_db.to_owned(),
            ..v1::SubmitRestoreRequest::default()
        };
        surely(|| async {
            match self.script.client.submit_restore(request.clone()).await {
                Err(fault) if fault.code == ErrorCode::NotCovered => Ok(Err(fault)),
                answer => answer.map(Ok),
            }
        })
        .await
    }

    /// Compares each restored member with the source's log at the restored position.
    fn compare_log(&self, name: &str, what: &str) -> Result<(), Failure> {
        let tables = self.list_tables();
        self.compare_servers(name, what, &tables, |_, restored| WalPosition(restored.at))
    }

    /// Compares some tables with each server's state at an instant, or with the earlier state that
    /// the restore gave. The position that the restore reports counts only for the end of a layer.
    fn compare_log_at(
        &self,
        name: &str,
        what: &str,
        instant: Hlc,
        tables: &BTreeSet<&str>,
    ) -> Result<(), Failure> {
        self.compare_servers(name, what, tables, |source, restored| {
            match &restored.earlier {
                None => source.first_after(instant.wall),
                Some(state) if state.is_point => source.first_invisible_at(state.time),
                Some(_) => WalPosition(restored.at),
            }
        })
    }

    fn compare_servers(
        &self,
        name: &str,
        what: &str,
        tables: &BTreeSet<&str>,
        position: impl Fn(&ModelServer, &ModelDatabase) -> WalPosition,
    ) -> Result<(), Failure> {
        let broken = |seen: String| Failure::safety("D1", RESTORE_EQUALS, seen);
        for region in &self.script.config.members {
            let source = self.find_server(LOG_SOURCE, region)?;
            let spare = self.find_server(LOG_SPARE, region)?;
            let restored = spare.database(name).unwrap_or_default();
            let at = position(source, &restored);
            let seen = format!("{what}, server {region} at {at}");
            if !restored.is_published {
                return Err(broken(format!("{seen}: it is missing")));
            }
            let mut expected = self.named(&source.at(at));
            expected.retain(|table, _| tables.contains(table.as_str()));
            let mut found = self.named(&restored.rows);
            found.retain(|table, rows| tables.contains(table.as_str()) || !rows.is_empty());
            if let Some(difference) = difference(&expected, &found) {
                return Err(broken(format!("{seen}: {difference}")));
            }
            let (total, whole) = (
                ServerWorkload::total_of(&restored.rows),
                ServerWorkload::total(&self.script.config),
            );
            if total != whole && tables.contains(ACCOUNTS) {
                let seen = format!("{seen}: the accounts hold {total} instead of {whole}");
                return Err(Failure::safety("D3", WHOLE, seen));
            }
        }
        trace::event("user", format_args!("{what} compared"));
        Ok(())
    }

    /// Encodes the rows of the model's tables as bytes, keyed by table name.
    pub(super) fn named(&self, rows: &ModelRows) -> DatabaseRows {
        let bytes = |(key, row): (&u64, &ModelRow)| {
            let mut value = row.balance.to_be_bytes().to_vec();
            value.extend_from_slice(&row.ballast);
            value.extend(row.extra.iter().flat_map(|extra| extra.to_be_bytes()));
            (key.to_be_bytes().to_vec(), value)
        };
        workload::tables(&self.script.config)
            .iter()
            .map(|(oid, name)| {
                let rows = rows.get(oid).into_iter().flatten();
                ((*name).to_owned(), rows.map(bytes).collect())
            })
            .collect()
    }
}
