//! Finds which database of the old server belongs to which standby.

use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_schema::system_catalog::databases;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::other_database::IfAlone;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::{Fault, Shortfall};
use std::collections::BTreeMap;

use super::MovedNames;
use super::database_move::{DatabaseMove, describe_place, refuse_non_standby};
use super::old_database::{OldDatabase, ask, read_closing};
use crate::is_standby;
use crate::position::StandbyPosition;

/// The two servers of a cutover.
pub(super) struct ServerPair {
    pub(super) old: RestoreServer,
    pub(super) new: RestoreServer,
}

pub(super) async fn read_system_id(session: &Session) -> Result<u64, Fault> {
    let sql = "SELECT system_identifier FROM pg_catalog.pg_control_system()";
    let id: i64 = session.query_one(sql, &[]).await?.get(0);
    Ok(id.cast_unsigned())
}

impl ServerPair {
    /// Finds the database that a standby follows, or that has moved to it. It may have been renamed since the backup.
    pub(super) async fn find_one(&self, names: &MovedNames) -> Result<DatabaseMove, Fault> {
        let name = names.new.as_str();
        let outside = self.old.maintenance().await?;
        let position = StandbyPosition::read(&self.new.hidden_session(name, None).await?).await?;
        let system_id = read_system_id(&outside).await?;
        let place = describe_place(name, &self.new);
        let all = databases(&outside).await?;
        let has_named = all.iter().any(|database| database.name == names.old);
        for database in all {
            let is_source = match &position {
                Some(position) => {
                    (position.system_id, position.database) == (system_id, database.oid)
                }
                None if database.allows_connections => false,
                None => find_new_place(&outside, database.oid).await?.as_ref() == Some(&place),
            };
            if is_source && has_named && database.name != names.old {
                let message = format!(
                    "{} is the new place of database {}, and not of {}",
                    place.escape_debug(),
                    database.name.escape_debug(),
                    names.old.escape_debug()
                );
                return Err(Fault::precondition(message)
                    .hint("check the database in the address after --to"));
            }
            if is_source {
                let old = OldDatabase::open(&self.old, database.oid, &database.name).await?;
                return DatabaseMove::open(old, &self.new, name).await;
            }
        }
        if position.is_none() {
            return Err(refuse_non_standby(name));
        }
        Err(Fault::precondition(
            "the old server does not have the database that the standby follows",
        )
        .hint("check the address after --old"))
    }

    /// Pairs all databases of the old server. One with tables and without a standby is a difference.
    pub(super) async fn find_all(&self) -> Result<(Vec<DatabaseMove>, Vec<Shortfall>), Fault> {
        let outside = self.old.maintenance().await?;
        let mut standbys = self.list_standbys(read_system_id(&outside).await?).await?;
        let ending = describe_place("", &self.new);
        let mut pairs = Vec::new();
        let mut differences = Vec::new();
        let mut all = databases(&outside).await?;
        all.retain(|database| database.is_ordinary() || database.new_place.is_some());
        for database in all {
            let place = find_new_place(&outside, database.oid).await?;
            let moved_to = place
                .as_deref()
                .and_then(|place| place.strip_suffix(&ending));
            if let Some(name) = standbys
                .remove(&database.oid)
                .or(moved_to.map(str::to_owned))
            {
                pairs.push((database, name));
            } else if database.allows_connections
                && !database.is_providers
                && self.may_have_tables(&database.name).await
            {
                let name = database.name.escape_debug();
                differences.push(Shortfall::new(
                    format!("database:{}", database.name),
                    format!(
                        "database {name} has no standby on the new server, and would stay behind"
                    ),
                    format!("holdfast standby add {name} …"),
                ));
            }
        }
        if pairs.is_empty() {
            return Err(Fault::precondition("no database of the old server has a standby on the new one")
                .hint("check the addresses after --old and --to, or run `holdfast standby add` for each database"));
        }
        // No database can be closed from inside.
        let moved: Vec<&str> = pairs
            .iter()
            .map(|(database, _)| database.name.as_str())
            .collect();
        let old_server = self
            .old
            .outside_of(&moved, IfAlone::Stay)
            .await?
            .keeping_role();
        let mut moves = Vec::new();
        for (database, name) in &pairs {
            let old = OldDatabase::open(&old_server, database.oid, &database.name).await?;
            moves.push(DatabaseMove::open(old, &self.new, name).await?);
        }
        Ok((moves, differences))
    }

    /// Lists the standbys of one server's databases on the new server, by the OID of their source.
    async fn list_standbys(&self, system_id: u64) -> Result<BTreeMap<Oid, String>, Fault> {
        let session = self.new.maintenance().await?;
        let mut standbys = BTreeMap::new();
        for database in databases(&session).await? {
            if !database.is_ordinary()
                || !database.may_connect
                || !is_standby(&session, &database.name).await?
            {
                continue;
            }
            let inside = self.new.hidden_session(&database.name, None).await?;
            let position = StandbyPosition::read(&inside).await?;
            let Some(position) = position.filter(|position| position.system_id == system_id) else {
                continue;
            };
            // If a database has two standbys, the cutover prefers the standby without a delay.
            if !position.is_delayed || !standbys.contains_key(&position.database) {
                standbys.insert(position.database, database.name);
            }
        }
        Ok(standbys)
    }

    /// A database that the role cannot look into counts as having some.
    async fn may_have_tables(&self, name: &str) -> bool {
        const OWN_TABLE: &str = "SELECT FROM pg_class c WHERE oid >= 16384 AND relkind = 'r' AND relpersistence <> 't'
            AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e')) LIMIT 1";
        let looking =
            async { ask(&self.old.connect(name, Purpose::Control).await?, OWN_TABLE).await };
        !looking.await.is_ok_and(|rows| rows.is_empty())
    }
}

async fn find_new_place(session: &Session, database: Oid) -> Result<Option<String>, Fault> {
    let closing = read_closing(session, database).await?;
    Ok(closing.and_then(|closing| closing.new_place))
}
