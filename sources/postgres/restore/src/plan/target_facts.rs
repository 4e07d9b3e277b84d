//! The capabilities of a restore's target server.

use super::trial::refusals;
use crate::RestoreServer;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

const CONTEXT: &str = "cannot read the server's capabilities";

/// The first major version in which membership in a role need not allow `SET ROLE` to it.
const SET_OPTION_SINCE: u32 = 16;

/// The capabilities of a restore's target server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TargetFacts {
    /// The server's major version.
    pub major: u32,
    /// Whether the server is a standby.
    pub in_recovery: bool,
    /// The server's provider. All of a superuser's server is the user's.
    pub provider: Provider,
    /// The restoring role.
    pub role: String,
    /// Whether the restoring role is a superuser.
    pub is_superuser: bool,
    /// Whether the restoring role may create databases.
    pub may_create_databases: bool,
    /// Names of roles.
    pub roles: BTreeSet<String>,
    /// The superusers among them, unless the restoring role is one.
    pub superusers: BTreeSet<String>,
    /// The roles that the restoring role may become.
    pub member_of: BTreeSet<String>,
    /// Tablespaces, each with whether the role may use it.
    pub tablespaces: BTreeMap<String, bool>,
    /// The available extensions, each with its default version and whether the role may create it.
    pub extensions: BTreeMap<String, AvailableExtension>,
    /// The table access methods.
    pub access_methods: BTreeSet<String>,
    /// The known C library locales.
    pub locales: BTreeSet<String>,
    /// Whether the server supports ICU.
    pub has_icu: bool,
}

/// An extension that is available on the server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AvailableExtension {
    /// The version that is installed by default.
    pub default_version: String,
    /// Whether the extension needs a superuser, and the restoring role is not one.
    pub needs_superuser: bool,
}

async fn names(session: &Session, sql: &str) -> Result<BTreeSet<String>, Fault> {
    let rows = query_rows(session, CONTEXT, sql).await?;
    Ok(rows.into_iter().map(|row| row.text(0)).collect())
}

/// Names of the server's roles.
pub async fn roles(session: &Session) -> Result<BTreeSet<String>, Fault> {
    names(session, "SELECT rolname FROM pg_catalog.pg_roles").await
}

/// Whether the role may create databases.
pub async fn may_create_databases(session: &Session) -> Result<bool, Fault> {
    let sql =
        "SELECT rolcreatedb OR rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user";
    let rows = query_rows(session, CONTEXT, sql).await?;
    Ok(rows.first().is_some_and(|row| row.flag(0)))
}

/// Tablespaces that the role may use.
pub(crate) async fn usable_tablespaces(session: &Session) -> Result<BTreeSet<String>, Fault> {
    let all = tablespaces(session).await?.into_iter();
    Ok(all
        .filter_map(|(name, is_usable)| is_usable.then_some(name))
        .collect())
}

async fn tablespaces(session: &Session) -> Result<BTreeMap<String, bool>, Fault> {
    let sql = "SELECT spcname, pg_catalog.has_tablespace_privilege(oid, 'CREATE') FROM pg_catalog.pg_tablespace";
    let rows = query_rows(session, CONTEXT, sql).await?;
    Ok(rows
        .into_iter()
        .map(|row| (row.text(0), row.flag(1)))
        .collect())
}

impl TargetFacts {
    /// Reads the facts from a server.
    ///
    /// # Errors
    /// A query fails.
    pub async fn read(session: &Session) -> Result<Self, Fault> {
        let info = session.info();
        let mut extensions = BTreeMap::new();
        // Reading the files of all versions is slow, and a superuser may create any extension
        // anyway.
        let sql = if info.superuser {
            "SELECT name, default_version, false FROM pg_catalog.pg_available_extensions"
        } else {
            "SELECT e.name, e.default_version, bool_and(v.superuser AND NOT v.trusted) \
                 FROM pg_catalog.pg_available_extensions AS e JOIN pg_catalog.pg_available_extension_versions AS v USING (name) \
                 GROUP BY 1, 2"
        };
        for row in query_rows(session, CONTEXT, sql).await? {
            let extension = AvailableExtension {
                default_version: row.text(1),
                needs_superuser: row.flag(2),
            };
            extensions.insert(row.text(0), extension);
        }
        let access_methods = "SELECT amname FROM pg_catalog.pg_am WHERE amtype = 't'";
        let locales = "SELECT collcollate FROM pg_catalog.pg_collation WHERE collprovider = 'c' AND collcollate IS NOT NULL \
             UNION SELECT datcollate FROM pg_catalog.pg_database UNION SELECT datctype FROM pg_catalog.pg_database";
        let icu = "SELECT '1' FROM pg_catalog.pg_collation WHERE collprovider = 'i' LIMIT 1";
        Ok(Self {
            tablespaces: tablespaces(session).await?,
            extensions,
            access_methods: names(session, access_methods).await?,
            locales: names(session, locales).await?,
            has_icu: !names(session, icu).await?.is_empty(),
            ..Self::read_rights(session).await?
        })
    }

    /// Reads only the roles, and what the restoring role may do.
    pub(crate) async fn read_rights(session: &Session) -> Result<Self, Fault> {
        let info = session.info();
        let mut facts = Self {
            major: info.major(),
            in_recovery: info.in_recovery,
            role: info.user.clone(),
            is_superuser: info.superuser,
            may_create_databases: may_create_databases(session).await?,
            ..Self::default()
        };
        if !facts.is_superuser {
            facts.provider = Provider::find(session).await?;
            facts.superusers = names(
                session,
                "SELECT rolname FROM pg_catalog.pg_roles WHERE rolsuper",
            )
            .await?;
        }
        facts.read_roles(session).await?;
        Ok(facts)
    }

    /// Reads the current roles.
    pub(super) async fn read_roles(&mut self, session: &Session) -> Result<(), Fault> {
        let right = match self.major {
            SET_OPTION_SINCE.. => "SET",
            _ => "MEMBER",
        };
        let own = format!(
            "SELECT rolname FROM pg_catalog.pg_roles WHERE pg_catalog.pg_has_role(oid, '{right}')"
        );
        self.roles = roles(session).await?;
        self.member_of = names(session, &own).await?;
        Ok(())
    }

    /// Explains why an object from tablespace `name` goes into the default one. Returns `None` if
    /// it does not.
    pub(super) fn without_tablespace(&self, name: &str) -> Option<String> {
        let is_default = name.is_empty() || name == "pg_default";
        let why = match self.tablespaces.get(name) {
            _ if is_default => return None,
            Some(true) => return None,
            Some(false) => "may not be used by the restoring role",
            None => "does not exist",
        };
        let name = name.escape_debug();
        Some(format!(
            "its tablespace {name} {why}; the default one is used"
        ))
    }

    /// Adds those of `names` that the server can load. Its catalog lists only the locales that were
    /// installed before `initdb`.
    pub async fn try_locales(
        &mut self,
        server: &RestoreServer,
        names: impl IntoIterator<Item = String>,
    ) -> Result<(), Fault> {
        let unknown: BTreeSet<_> = names
            .into_iter()
            .filter(|name| !self.knows_locale(name))
            .collect();
        let set = |name: &String| format!("SET LOCAL lc_time = {}", literal(name));
        let statements: Vec<_> = unknown.iter().map(set).collect();
        let statements: Vec<_> = statements.iter().map(String::as_str).collect();
        for (name, refusal) in unknown
            .into_iter()
            .zip(refusals(server, &statements).await?)
        {
            match refusal {
                None => {
                    self.locales.insert(name);
                }
                Some(fault) if fault.is_retryable() => return Err(fault),
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Whether the C library's locale is known, in any spelling of its encoding: `en_US.UTF-8`,
    /// `en_US.utf8`.
    pub fn knows_locale(&self, name: &str) -> bool {
        let plain = |name: &str| name.replace('-', "").to_lowercase();
        ["C", "POSIX"].contains(&name)
            || self.locales.iter().any(|known| plain(known) == plain(name))
    }
}
