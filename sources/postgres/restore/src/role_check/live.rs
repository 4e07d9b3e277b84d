//! Reads from the server who can do what in a restored database.

use holdfast_postgres_schema::globals::{DatabaseFacts, Globals, StoredSetting};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::backup::read_database_rights;
use super::rights::{Access, ObjectKind, ObjectName, Rights};
use super::roles::RoleGraph;

const CONTEXT: &str = "cannot read the privileges";

/// Selects each object's kind, schema, name as pg_dump writes it, reference for SQL, owner, row security,
/// grantees, their privileges, and whether row security is forced. The empty name is `PUBLIC`.
const OBJECTS: &str = include_str!("live_objects.sql");

const EXPIRED_ROLES: &str = "SELECT rolname FROM pg_roles WHERE rolvaliduntil < now()";

/// A restored database, and the roles of its server.
#[derive(Debug)]
pub(super) struct LiveDatabase {
    pub(super) access: Access,
    /// Each object as SQL names it.
    pub(super) references: BTreeMap<ObjectName, String>,
    /// The roles whose passwords have expired.
    pub(super) expired_roles: BTreeSet<String>,
    /// The settings of the database, for one role or for all.
    pub(super) settings: Vec<(Option<String>, StoredSetting)>,
}

impl LiveDatabase {
    pub(super) async fn list_expired_roles(session: &Session) -> Result<BTreeSet<String>, Fault> {
        let rows = query_rows(session, CONTEXT, EXPIRED_ROLES).await?;
        Ok(rows.iter().map(|row| row.text(0)).collect())
    }

    pub(super) async fn read(session: &Session) -> Result<Self, Fault> {
        let facts = DatabaseFacts::capture(session).await?;
        let mut live = Self {
            access: Access {
                roles: RoleGraph::new(&Globals::capture(session).await?),
                objects: [(ObjectName::of_database(), read_database_rights(&facts))].into(),
                database_owner: facts.owner,
            },
            references: [(ObjectName::of_database(), quote(&facts.name))].into(),
            expired_roles: Self::list_expired_roles(session).await?,
            settings: facts.settings,
        };
        // pg_dump names the argument types of a routine under this setting.
        run(session, CONTEXT, "SET quote_all_identifiers = on").await?;
        for row in query_rows(session, CONTEXT, OBJECTS).await? {
            let kind = match row.text("kind").as_str() {
                "n" => ObjectKind::Schema,
                "s" => ObjectKind::Sequence,
                "f" => ObjectKind::Routine,
                _ => ObjectKind::Table,
            };
            let name = ObjectName {
                kind,
                schema: row.text("schema"),
                name: row.text("name"),
            };
            let mut rights = Rights {
                owner: row.text("owner"),
                grants: BTreeSet::new(),
                has_row_security: row.flag("has_row_security"),
                forces_row_security: row.flag("forces_row_security"),
            };
            for (grantee, word) in row
                .list("grantees")?
                .into_iter()
                .zip(row.list("privileges")?)
            {
                let grantee = Some(grantee).filter(|role| !role.is_empty());
                rights.grants.extend(
                    kind.read_privileges(&word)
                        .map(|privilege| (grantee.clone(), privilege)),
                );
            }
            live.references.insert(name.clone(), row.text("reference"));
            live.access.objects.insert(name, rights);
        }
        run(session, CONTEXT, "RESET quote_all_identifiers").await?;
        Ok(live)
    }
}
