//! Reads globals and databases from the catalogs.

use super::database::{DatabaseFacts, Extension, GrantedPrivilege, LocaleFacts, StoredSetting};
use super::{Globals, Membership, ParameterGrant, ResultSettings, ServerRole, Tablespace};
use crate::pg_dump::text;
use holdfast_postgres_server::moved::remove_mark;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{TextRow, query_rows};
use holdfast_types::Fault;
use std::collections::BTreeMap;

/// The search path of the session's role in database `d`. The catalog comes first, because it
/// follows the snapshot, and a pooler's connection may be older than the setting.
const SEARCH_PATH: &str = include_str!("capture/search_path.sql");

/// Builds SQL that returns an ACL as a JSON list with one string per privilege, or null for the
/// default ACL. Each string has the grantee, the privilege and the grant option on separate lines.
/// A line break in a role name is harmless, because the privilege and the option are always the
/// last two lines.
fn rights(acl: &str) -> String {
    format!(include_str!("capture/rights.sql"), acl = acl)
}

fn parse_rights(answer: &TextRow, column: &str) -> Result<Option<Vec<GrantedPrivilege>>, Fault> {
    if answer.maybe(column).is_none() {
        return Ok(None);
    }
    let mut grants = Vec::new();
    for text in answer.list(column)? {
        let mut parts = text.rsplitn(3, '\n');
        let (Some(grantable), Some(right), Some(grantee)) =
            (parts.next(), parts.next(), parts.next())
        else {
            return Err(Fault::internal("malformed privileges"));
        };
        grants.push(GrantedPrivilege {
            grantee: grantee.strip_prefix('+').map(str::to_owned),
            right: right.to_owned(),
            grantable: grantable == "true",
        });
    }
    grants.dedup();
    Ok(Some(grants))
}

fn parse_settings(list: Vec<String>) -> Vec<StoredSetting> {
    list.into_iter()
        .filter_map(|text| {
            let (name, value) = text.split_once('=')?;
            Some(StoredSetting {
                name: name.to_owned(),
                value: value.to_owned(),
            })
        })
        .collect()
}

/// Returns the server's major version.
pub(crate) async fn server_major(session: &Session) -> Result<u32, Fault> {
    let rows = query_rows(
        session,
        "cannot read the server's version",
        "SELECT current_setting('server_version_num')::int / 10000",
    )
    .await?;
    rows.first()
        .ok_or_else(|| Fault::internal("no server version"))?
        .number(0)
}

impl Globals {
    /// Reads roles, memberships and tablespaces. Includes passwords only if the role may read them.
    ///
    /// # Errors
    /// A query fails.
    pub async fn capture(session: &Session) -> Result<Self, Fault> {
        let is_granted = query_rows(
            session,
            "cannot read privileges",
            "SELECT has_table_privilege('pg_catalog.pg_authid', 'SELECT')",
        )
        .await?
        .first()
        .is_some_and(|row| row.flag(0));
        // A managed service may refuse the table, whatever the privileges say.
        let mut with_passwords = None;
        if is_granted {
            with_passwords = session.attempt(roles(session, true)).await?.ok();
        }
        let passwords = with_passwords.is_some();
        Ok(Self {
            roles: match with_passwords {
                Some(roles) => roles,
                None => roles(session, false).await?,
            },
            memberships: memberships(session).await?,
            tablespaces: tablespaces(session).await?,
            passwords,
        })
    }
}

async fn roles(session: &Session, passwords: bool) -> Result<Vec<ServerRole>, Fault> {
    let (table, password) = if passwords {
        ("pg_authid", "r.rolpassword")
    } else {
        ("pg_roles", "NULL")
    };
    let sql = format!(
        include_str!("capture/roles.sql"),
        password = password,
        table = table
    );
    let mut parameter_grants = read_parameter_grants(session).await?;
    let mut roles = Vec::new();
    for row in query_rows(session, "cannot read roles", &sql).await? {
        roles.push(ServerRole {
            name: row.text("name"),
            superuser: row.flag("superuser"),
            inherit: row.flag("inherit"),
            create_role: row.flag("create_role"),
            create_database: row.flag("create_database"),
            login: row.flag("login"),
            replication: row.flag("replication"),
            bypass_rls: row.flag("bypass_rls"),
            connection_limit: row.number("connection_limit")?,
            password: row.maybe("password").map(str::to_owned),
            valid_until: row.maybe("valid_until").map(str::to_owned),
            comment: row.maybe("comment").map(str::to_owned),
            settings: parse_settings(row.list("settings")?),
            parameter_grants: parameter_grants
                .remove(&row.text("name"))
                .unwrap_or_default(),
        });
    }
    Ok(roles)
}

/// Reads the privileges on parameters, by role. Superusers are omitted, because they need no
/// grants.
async fn read_parameter_grants(
    session: &Session,
) -> Result<BTreeMap<String, Vec<ParameterGrant>>, Fault> {
    const GRANTS: &str = include_str!("capture/parameter_grants.sql");
    let mut grants: BTreeMap<String, Vec<ParameterGrant>> = BTreeMap::new();
    if session.info().major() < 15 {
        return Ok(grants);
    }
    for row in query_rows(session, "cannot read the privileges on parameters", GRANTS).await? {
        grants
            .entry(row.text("role"))
            .or_default()
            .push(ParameterGrant {
                parameter: row.text("parameter"),
                right: row.text("privilege"),
                grantable: row.flag("is_grantable"),
            });
    }
    Ok(grants)
}

async fn memberships(session: &Session) -> Result<Vec<Membership>, Fault> {
    let (inherit_option, set_option) = if server_major(session).await? >= 16 {
        ("bool_or(m.inherit_option)", "bool_or(m.set_option)")
    } else {
        ("NULL", "NULL")
    };
    // Several grantors may have granted the same membership, and their options add up.
    let sql = format!(
        include_str!("capture/memberships.sql"),
        inherit_option = inherit_option,
        set_option = set_option
    );
    let rows = query_rows(session, "cannot read role memberships", &sql).await?;
    Ok(rows
        .into_iter()
        .map(|row| Membership {
            group: row.text("group_name"),
            member: row.text("member_name"),
            admin: row.flag("admin_option"),
            inherit: row.maybe("inherit_option").map(|flag| flag == "t"),
            set: row.maybe("set_option").map(|flag| flag == "t"),
        })
        .collect())
}

async fn tablespaces(session: &Session) -> Result<Vec<Tablespace>, Fault> {
    let sql = format!(
        include_str!("capture/tablespaces.sql"),
        grants = rights("spcacl")
    );
    let mut list = Vec::new();
    for row in query_rows(session, "cannot read tablespaces", &sql).await? {
        list.push(Tablespace {
            name: row.text("name"),
            owner: row.text("owner"),
            location: row.text("location"),
            options: parse_settings(row.list("options")?),
            grants: parse_rights(&row, "grants")?,
            comment: row.maybe("comment").map(str::to_owned),
        });
    }
    Ok(list)
}

impl DatabaseFacts {
    /// Reads the properties of the session's database.
    ///
    /// # Errors
    /// A query fails.
    pub async fn capture(session: &Session) -> Result<Self, Fault> {
        let server_major = server_major(session).await?;
        let [provider, locale, icu_rules, collation_version] = match server_major {
            ..15 => ["'c'", "NULL", "NULL", "NULL"],
            15 => [
                "d.datlocprovider",
                "d.daticulocale",
                "NULL",
                "d.datcollversion",
            ],
            16 => [
                "d.datlocprovider",
                "d.daticulocale",
                "d.daticurules",
                "d.datcollversion",
            ],
            _ => [
                "d.datlocprovider",
                "d.datlocale",
                "d.daticurules",
                "d.datcollversion",
            ],
        };
        let sql = format!(
            include_str!("capture/database.sql"),
            provider = provider,
            locale = locale,
            icu_rules = icu_rules,
            collation_version = collation_version,
            search_path = SEARCH_PATH,
            grants = rights("d.datacl")
        );
        let rows = query_rows(session, "cannot read the database's settings", &sql).await?;
        let row = rows
            .first()
            .ok_or_else(|| Fault::internal("the database has no row in pg_database"))?;
        Ok(Self {
            name: row.text("name"),
            owner: row.text("owner"),
            locale: LocaleFacts {
                encoding: row.text("encoding"),
                collate: row.text("lc_collate"),
                ctype: row.text("lc_ctype"),
                provider: row.text("locale_provider").chars().next().unwrap_or('c'),
                locale: row.maybe("locale").map(str::to_owned),
                icu_rules: row.maybe("icu_rules").map(str::to_owned),
                version: row.maybe("collation_version").map(str::to_owned),
            },
            tablespace: row.text("tablespace"),
            allow_connections: row.flag("allow_connections"),
            connection_limit: row.number("connection_limit")?,
            is_template: row.flag("is_template"),
            comment: row.maybe("comment").and_then(|comment| {
                let comment = if row.text("encoding") == "SQL_ASCII" {
                    text::read_hex(comment)
                } else {
                    comment.to_owned()
                };
                // A database that was reopened after a cutover may still have the cutover's mark.
                // The mark is removed, because a restored database has not moved.
                remove_mark(&comment).map(str::to_owned)
            }),
            grants: parse_rights(row, "grants")?,
            settings: database_settings(session).await?,
            result_settings: Some(ResultSettings::capture(session).await?),
            search_path: row.text("search_path"),
            has_public: row.flag("has_public"),
            has_public_comment: row.flag("has_public_comment"),
            extensions: extensions(session).await?,
            server_major,
        })
    }
}

async fn database_settings(
    session: &Session,
) -> Result<Vec<(Option<String>, StoredSetting)>, Fault> {
    let sql = include_str!("capture/database_settings.sql");
    let mut list = Vec::new();
    for row in query_rows(session, "cannot read the database's settings", sql).await? {
        let role = row.maybe("role").map(str::to_owned);
        for setting in parse_settings(row.list("settings")?) {
            list.push((role.clone(), setting));
        }
    }
    Ok(list)
}

async fn extensions(session: &Session) -> Result<Vec<Extension>, Fault> {
    let rows = query_rows(
        session,
        "cannot read extensions",
        include_str!("capture/extensions.sql"),
    )
    .await?;
    Ok(rows
        .into_iter()
        .map(|row| Extension {
            name: row.text("name"),
            version: row.text("version"),
            schema: row.text("schema"),
            owner: row.maybe("owner").map(str::to_owned),
        })
        .collect())
}
