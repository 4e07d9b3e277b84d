//! The position records which state a standby has. It is stored among the standby's marks, and changes in the
//! same transaction as the rows.

use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_log::commits::Commits;
use holdfast_postgres_restore::Marks;
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::layout::{FileNode, Oid, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_state::DatabaseState;
use holdfast_postgres_state::increment::KnownState;
use holdfast_postgres_state::table_copies::TableCopies;
use holdfast_source::StandbyState;
use holdfast_types::{Digest, Fault, JobId, Lsn, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::large_objects::LargeObjectRecord;
use super::source_objects::SourceTable;
use super::{NextState, change};

const VERSION: u32 = 1;
const MARK: &str = "position";
/// A crash of the server removes this mark, with the rows of unlogged tables.
const UNLOGGED_ROWS: &str = "unlogged rows";

/// The number of hexadecimal digits that are kept of a digest.
const HASH_DIGITS: usize = 24;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StandbyPosition {
    version: u32,
    /// The newest job that has kept the standby current.
    pub(crate) job: JobId,
    pub(crate) is_delayed: bool,
    pub(crate) reader: Option<String>,
    /// Whether a promotion has taken the last step.
    pub(crate) is_promoted: bool,
    /// The LSN that the promotion was asked for, if any. Its time is then only that of a layer.
    pub(crate) promoted_lsn: Option<Lsn>,

    pub(crate) system_id: u64,
    pub(crate) database: Oid,
    timeline: u32,
    pub(crate) commits: Commits,
    pub(crate) time: Timestamp,
    /// The end of the last layer whose findings the standby has acted on.
    pub(crate) layer_end: WalPosition,
    pub(crate) tables: BTreeMap<Oid, TableRecord>,
    /// The state whose large objects the standby has, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) large_objects: Option<LargeObjectRecord>,
    pub(crate) compared_at: Timestamp,
    /// The time of the last state to which the job has tried to move the standby.
    pub(crate) offered: Option<Timestamp>,

    /// The hash of the standby's definitions.
    pub(crate) early_definitions: String,
    /// The name of the last stored schema that was found to have those definitions.
    pub(crate) checked_schema: String,
    pub(crate) is_outdated: bool,
    pub(crate) blocker: Option<String>,
    /// A sentence that says which of the source's rows the standby lacks.
    pub(crate) shortfall: Option<String>,
}

/// Identifies the source's table whose rows a table of the standby has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableRecord {
    /// The hash of its [`SourceTable`].
    pub(crate) form: String,
    pub(crate) file: FileNode,
    /// The table's copies, if a complete point has scanned the table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copies: Option<TableCopies>,
}

/// How a step reaches a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Increments,
    /// All tables are compared, because the standby's LSNs mean nothing in the state's log.
    Comparison,
    /// The same, but the state may lack commits that the standby has. Only a promotion goes there.
    Back,
}

/// How a state relates to a position.
#[derive(Debug, Clone, Copy)]
struct RouteFacts {
    shares_log: bool,
    is_earlier: bool,
    /// Whether the state is that of an LSN, and so later than its time.
    is_undated: bool,
    is_inside_layer: bool,
    has_all_commits: bool,
}

fn choose_route(facts: RouteFacts) -> Route {
    if !facts.shares_log {
        return if facts.is_earlier {
            Route::Back
        } else {
            Route::Comparison
        };
    }
    let is_later = !facts.is_earlier || facts.is_undated;
    if is_later && facts.has_all_commits && !facts.is_inside_layer {
        Route::Increments
    } else {
        Route::Back
    }
}

pub(crate) fn hash(bytes: &[u8]) -> String {
    Digest::of(bytes)
        .to_string()
        .chars()
        .take(HASH_DIGITS)
        .collect()
}

impl TableRecord {
    pub(crate) fn list(state: &DatabaseState) -> Result<BTreeMap<Oid, Self>, Fault> {
        let mut records = BTreeMap::new();
        for relation in &state.relations {
            let layout = &relation.layout;
            let point = if relation.changes.is_empty() {
                state.point()
            } else {
                None
            };
            let record = Self {
                form: SourceTable::of(layout).hash()?,
                file: layout.file_node,
                copies: point.map(|point| point.list_copies(layout.oid)),
            };
            records.insert(layout.oid, record);
        }
        Ok(records)
    }
}

impl StandbyPosition {
    /// Reads the position of the session's database, if it has one.
    pub(crate) async fn read(session: &Session) -> Result<Option<Self>, Fault> {
        let marks = Marks::of_standby();
        if !marks.exist(session).await? {
            return Ok(None);
        }
        let note = marks.notes(session, MARK).await?.pop();
        note.map(|(_, json)| Self::decode(json.as_bytes()))
            .transpose()
    }

    fn decode(json: &[u8]) -> Result<Self, Fault> {
        let position: Self = from_json(json)?;
        if position.version > VERSION {
            let message = "a newer release has kept this standby";
            return Err(Fault::unsupported(message).hint("use that release"));
        }
        Ok(position)
    }

    /// Begins a transaction that holds the position's lock, and returns the position.
    pub(crate) async fn lock(session: &Session) -> Result<Option<Self>, Fault> {
        let table = Marks::of_standby().table();
        change(
            session,
            &format!("BEGIN; SELECT FROM {table} WHERE mark = '{MARK}' FOR UPDATE"),
        )
        .await?;
        Self::read(session).await
    }

    /// Begins the transaction that replaces this position.
    pub(crate) async fn begin_change(&self, session: &Session) -> Result<(), Fault> {
        if Self::lock(session).await?.as_ref() == Some(self) {
            return Ok(());
        }
        Err(Fault::unavailable(
            "another process has changed the standby",
        ))
    }

    /// Like [`Self::lock`], but ends a step that is under way. Its worker may be gone.
    pub(crate) async fn seize(session: &Session) -> Result<Self, Fault> {
        let sql = format!(
            "SELECT pg_catalog.pg_terminate_backend(l.pid) FROM pg_catalog.pg_locks l \
             JOIN pg_catalog.pg_database d ON d.oid = l.database AND d.datname = pg_catalog.current_database() \
             WHERE l.relation = {}::pg_catalog.regclass AND l.mode = 'RowShareLock'",
            literal(&Marks::of_standby().table())
        );
        change(session, &sql).await?;
        Self::lock(session)
            .await?
            .ok_or_else(|| Fault::corrupted("the standby has lost its position"))
    }

    /// Stores the position, and commits the session's transaction.
    pub(crate) async fn commit(&self, session: &Session) -> Result<(), Fault> {
        let json = to_json(self)?;
        let storing =
            Marks::of_standby().replacing_statement(MARK, &String::from_utf8_lossy(&json));
        change(session, &format!("{storing} COMMIT")).await
    }

    /// Records that the standby has a state.
    pub(crate) fn move_to(&mut self, state: &DatabaseState, time: Timestamp) -> Result<(), Fault> {
        let catalog = &state.newest()?.catalog;
        let layer_end = state
            .stored_layers()
            .last()
            .map(|layer| layer.catalog.end)
            .unwrap_or_default();
        let has_same_log = self.shares_log_with(state)?;
        self.version = VERSION;
        self.system_id = catalog.system_id;
        self.database = catalog.database;
        self.timeline = catalog.timeline;
        self.commits = state.commits()?;
        self.time = time;
        self.layer_end = if has_same_log {
            self.layer_end.max(layer_end)
        } else {
            layer_end
        };
        self.tables = TableRecord::list(state)?;
        Ok(())
    }

    pub(crate) fn known(&self) -> KnownState {
        KnownState {
            commits: self.commits.clone(),
            time: self.time,
        }
    }

    /// Refuses a namesake of the standby's database, such as the empty one on a replaced server.
    pub(crate) fn check_origin(&self, database: &SelectedDatabase) -> Result<(), Fault> {
        let catalog = &database.newest()?.catalog;
        if (catalog.system_id, catalog.database) == (self.system_id, self.database) {
            return Ok(());
        }
        let message = format!(
            "the backup has another database {} than the one that the standby follows",
            catalog.facts.name.escape_debug()
        );
        Err(Fault::precondition(message).hint(format!(
            "promote the standby as of {}, or drop it",
            self.time
        )))
    }

    /// Whether its LSNs mean the same as those of a state. A server whose disk was set back uses them again,
    /// but that ends its chain before the next full.
    fn shares_log_with(&self, state: &DatabaseState) -> Result<bool, Fault> {
        let has_passed_full = state
            .layers
            .first()
            .is_some_and(|full| full.catalog.ended_at <= self.time);
        Ok(has_passed_full && state.newest()?.catalog.timeline == self.timeline)
    }

    /// Returns how a step can reach a state.
    pub(crate) fn find_route(&self, next: &NextState) -> Result<Route, Fault> {
        let state = &next.database().state;
        Ok(choose_route(RouteFacts {
            shares_log: self.shares_log_with(state)?,
            is_earlier: next.time < self.time,
            is_undated: next.is_undated,
            is_inside_layer: state.upto.is_some() && state.log.is_none(),
            // A quiet database has no commits between its last state and any later LSN that the standby has reached.
            has_all_commits: next.database().is_quiet || state.commits()?.includes(&self.commits),
        }))
    }

    /// Whether a state is no step back.
    pub(crate) fn precedes(&self, next: &NextState) -> Result<bool, Fault> {
        Ok(self.find_route(next)? != Route::Back)
    }

    /// Whether a new job must load another database for the state of a time, whose early definitions have this hash.
    pub(crate) fn needs_rebuild(&self, time: Timestamp, definitions: &str) -> bool {
        self.is_outdated && time >= self.time && definitions != self.early_definitions
    }

    /// Whether a job may take the standby over.
    pub(crate) fn is_free_for(&self, job: JobId) -> bool {
        self.job <= job && !self.is_promoted
    }

    pub(crate) fn describe(&self, is_awaited: bool) -> StandbyState {
        StandbyState {
            as_of: self.time,
            compared_at: self.compared_at,
            is_outdated: self.is_outdated,
            blocker: self.blocker.clone().or_else(|| self.shortfall.clone()),
            is_awaited,
        }
    }
}

/// Records that the unlogged tables have their rows when the transaction commits. Returns whether they had them.
pub(crate) async fn mark_unlogged_rows(session: &Session) -> Result<bool, Fault> {
    let table = Marks::of_standby().fleeting_table();
    let sql = format!(
        "INSERT INTO {table} VALUES ('{UNLOGGED_ROWS}') ON CONFLICT DO NOTHING RETURNING 1"
    );
    Ok(session.query(&sql, &[]).await?.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cutover::record::CutoverRecord;
    use crate::source_objects::SourceObjects;

    const VERSION_1: &str = include_str!("../../../../tests/compat/postgres-standby-v1.json");

    #[test]
    fn increments_only_lead_forwards_in_the_same_log() {
        let next = RouteFacts {
            shares_log: true,
            is_earlier: false,
            is_undated: false,
            is_inside_layer: false,
            has_all_commits: true,
        };
        let earlier = RouteFacts {
            is_earlier: true,
            ..next
        };
        for (facts, expected) in [
            (next, Route::Increments),
            (earlier, Route::Back),
            (
                RouteFacts {
                    is_undated: true,
                    ..earlier
                },
                Route::Increments,
            ),
            (
                RouteFacts {
                    has_all_commits: false,
                    ..next
                },
                Route::Back,
            ),
            (
                RouteFacts {
                    is_inside_layer: true,
                    ..next
                },
                Route::Back,
            ),
            (
                RouteFacts {
                    shares_log: false,
                    has_all_commits: false,
                    ..next
                },
                Route::Comparison,
            ),
            (
                RouteFacts {
                    shares_log: false,
                    is_undated: true,
                    ..earlier
                },
                Route::Back,
            ),
        ] {
            assert_eq!(choose_route(facts), expected, "{facts:?}");
        }
    }

    #[test]
    fn only_an_outdated_standby_is_rebuilt_and_never_for_an_earlier_state() {
        for (is_outdated, time, definitions, expected) in [
            (true, 10, "new", true),
            (false, 10, "new", false),
            (true, 9, "new", false),
            (true, 11, "old", false),
        ] {
            let position = StandbyPosition {
                is_outdated,
                time: Timestamp::from_micros(10),
                early_definitions: "old".to_owned(),
                ..StandbyPosition::default()
            };
            assert_eq!(
                position.needs_rebuild(Timestamp::from_micros(time), definitions),
                expected,
                "{is_outdated} {time} {definitions}"
            );
        }
    }

    #[test]
    fn no_job_takes_a_standby_from_a_newer_one_or_from_a_promotion() {
        for (is_promoted, job, expected) in [
            (false, 4, false),
            (false, 5, true),
            (false, 6, true),
            (true, 6, false),
        ] {
            let position = StandbyPosition {
                job: JobId(5),
                is_promoted,
                ..StandbyPosition::default()
            };
            assert_eq!(
                position.is_free_for(JobId(job)),
                expected,
                "{is_promoted} {job}"
            );
        }
    }

    #[test]
    fn version_1_is_read_and_written() {
        let kept: serde_json::Value = serde_json::from_str(VERSION_1).expect("JSON");
        let position = StandbyPosition::decode(kept[0].to_string().as_bytes()).expect("a position");
        let objects: SourceObjects = from_json(kept[1].to_string().as_bytes()).expect("objects");
        let cutover: CutoverRecord = from_json(kept[2].to_string().as_bytes()).expect("a record");
        assert_eq!(serde_json::json!([position, objects, cutover]), kept);
        let newer = StandbyPosition {
            version: VERSION + 1,
            ..position
        };
        assert!(StandbyPosition::decode(&to_json(&newer).expect("JSON")).is_err());
    }
}
