//! Reads globals and databases from the catalogs.

use super::database::{DatabaseFacts, Extension, GrantedPrivilege, LocaleFacts, StoredSetting};
use super::{Globals, Membership, ParameterGrant, ResultSettings, ServerRole, Tablespace};
use crate::pg_dump::text;
use holdfast_postgres_server::moved::remove_mark;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{TextRow, query_rows};
use holdfast_types::Fault;
use std::collections::BTreeMap;

/// Settings as a JSON list of `name=value`.
const SETTINGS: &str = "array_to_json(s.setconfig)";

/// The search path of the session's role in database `d`. The catalog comes first, because it
/// follows the snapshot, and a pooler's connection may be older than the setting.
const SEARCH_PATH: &str = "COALESCE(
    (SELECT substr(x.setting, 13) FROM pg_catalog.pg_db_role_setting AS s, unnest(s.setconfig) AS x(setting)
     WHERE starts_with(x.setting, 'search_path=') AND s.setdatabase IN (0, d.oid)
       AND s.setrole IN (0, (SELECT oid FROM pg_catalog.pg_roles WHERE rolname = session_user))
     ORDER BY s.setrole = 0, s.setdatabase = 0 LIMIT 1),
    (SELECT reset_val FROM pg_catalog.pg_settings WHERE name = 'search_path'))";

/// Builds SQL that returns an ACL as a JSON list with one string per privilege, or null for the
/// default ACL. Each string has the grantee, the privilege and the grant option on separate lines.
/// A line break in a role name is harmless, because the privilege and the option are always the
/// last two lines.
fn rights(acl: &str) -> String {
    format!(
        "CASE WHEN {acl} IS NULL THEN NULL ELSE (SELECT COALESCE(json_agg(x.t ORDER BY x.t), '[]') FROM \
         (SELECT CASE x.grantee WHEN 0 THEN '' ELSE '+' || pg_get_userbyid(x.grantee) END || E'\\n' \
         || x.privilege_type || E'\\n' || x.is_grantable AS t FROM aclexplode({acl}) AS x) AS x) END"
    )
}

fn parse_rights(answer: &TextRow, column: usize) -> Result<Option<Vec<GrantedPrivilege>>, Fault> {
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
        "SELECT r.rolname, r.rolsuper, r.rolinherit, r.rolcreaterole, r.rolcreatedb, r.rolcanlogin, r.rolreplication, \
         r.rolbypassrls, r.rolconnlimit, {password}, r.rolvaliduntil, shobj_description(r.oid, 'pg_authid'), {SETTINGS} \
         FROM pg_catalog.{table} AS r LEFT JOIN pg_catalog.pg_db_role_setting AS s ON s.setrole = r.oid AND s.setdatabase = 0 \
         WHERE r.rolname !~ '^pg_' ORDER BY r.rolname COLLATE \"C\""
    );
    let mut parameter_grants = read_parameter_grants(session).await?;
    let mut roles = Vec::new();
    for row in query_rows(session, "cannot read roles", &sql).await? {
        roles.push(ServerRole {
            name: row.text(0),
            superuser: row.flag(1),
            inherit: row.flag(2),
            create_role: row.flag(3),
            create_database: row.flag(4),
            login: row.flag(5),
            replication: row.flag(6),
            bypass_rls: row.flag(7),
            connection_limit: row.number(8)?,
            password: row.maybe(9).map(str::to_owned),
            valid_until: row.maybe(10).map(str::to_owned),
            comment: row.maybe(11).map(str::to_owned),
            settings: parse_settings(row.list(12)?),
            parameter_grants: parameter_grants.remove(&row.text(0)).unwrap_or_default(),
        });
    }
    Ok(roles)
}

/// Reads the privileges on parameters, by role. A superuser has them all anyway.
async fn read_parameter_grants(
    session: &Session,
) -> Result<BTreeMap<String, Vec<ParameterGrant>>, Fault> {
    const GRANTS: &str = "SELECT r.rolname, p.parname, x.privilege_type, bool_or(x.is_grantable) \
        FROM pg_catalog.pg_parameter_acl AS p, aclexplode(p.paracl) AS x \
        JOIN pg_catalog.pg_roles AS r ON r.oid = x.grantee WHERE NOT r.rolsuper GROUP BY 1, 2, 3 ORDER BY 2, 3";
    let mut grants: BTreeMap<String, Vec<ParameterGrant>> = BTreeMap::new();
    if session.info().major() < 15 {
        return Ok(grants);
    }
    for row in query_rows(session, "cannot read the privileges on parameters", GRANTS).await? {
        grants.entry(row.text(0)).or_default().push(ParameterGrant {
            parameter: row.text(1),
            right: row.text(2),
            grantable: row.flag(3),
        });
    }
    Ok(grants)
}

async fn memberships(session: &Session) -> Result<Vec<Membership>, Fault> {
    let options = if server_major(session).await? >= 16 {
        "bool_or(m.inherit_option), bool_or(m.set_option)"
    } else {
        "NULL, NULL"
    };
    // Several grantors may have granted the same membership, and their options add up.
    let sql = format!(
        "SELECT g.rolname, u.rolname, bool_or(m.admin_option), {options} \
         FROM pg_catalog.pg_auth_members AS m JOIN pg_catalog.pg_roles AS g ON g.oid = m.roleid \
         JOIN pg_catalog.pg_roles AS u ON u.oid = m.member \
         WHERE u.rolname !~ '^pg_' GROUP BY 1, 2 ORDER BY 1, 2"
    );
    let rows = query_rows(session, "cannot read role memberships", &sql).await?;
    Ok(rows
        .into_iter()
        .map(|row| Membership {
            group: row.text(0),
            member: row.text(1),
            admin: row.flag(2),
            inherit: row.maybe(3).map(|flag| flag == "t"),
            set: row.maybe(4).map(|flag| flag == "t"),
        })
        .collect())
}

async fn tablespaces(session: &Session) -> Result<Vec<Tablespace>, Fault> {
    let sql = format!(
        "SELECT spcname, pg_get_userbyid(spcowner), pg_tablespace_location(oid), array_to_json(spcoptions), {}, \
         shobj_description(oid, 'pg_tablespace') FROM pg_catalog.pg_tablespace \
         WHERE spcname !~ '^pg_' ORDER BY spcname COLLATE \"C\"",
        rights("spcacl")
    );
    let mut list = Vec::new();
    for row in query_rows(session, "cannot read tablespaces", &sql).await? {
        list.push(Tablespace {
            name: row.text(0),
            owner: row.text(1),
            location: row.text(2),
            options: parse_settings(row.list(3)?),
            grants: parse_rights(&row, 4)?,
            comment: row.maybe(5).map(str::to_owned),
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
        let locale = match server_major {
            ..15 => "'c', NULL, NULL, NULL",
            15 => "d.datlocprovider, d.daticulocale, NULL, d.datcollversion",
            16 => "d.datlocprovider, d.daticulocale, d.daticurules, d.datcollversion",
            _ => "d.datlocprovider, d.datlocale, d.daticurules, d.datcollversion",
        };
        let sql = format!(
            "SELECT d.datname, pg_get_userbyid(d.datdba), pg_encoding_to_char(d.encoding), d.datcollate, d.datctype, {locale}, \
             t.spcname, d.datallowconn, d.datconnlimit, d.datistemplate, \
             CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN encode(convert_to(shobj_description(d.oid, 'pg_database'), 'SQL_ASCII'), 'hex') \
               ELSE shobj_description(d.oid, 'pg_database') END, {}, \
             {SEARCH_PATH}, \
             EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'public'), \
             EXISTS (SELECT FROM pg_catalog.pg_description AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.objoid \
               WHERE c.classoid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND n.nspname = 'public') \
             FROM pg_catalog.pg_database AS d JOIN pg_catalog.pg_tablespace AS t ON t.oid = d.dattablespace \
             WHERE d.datname = current_database()",
            rights("d.datacl")
        );
        let rows = query_rows(session, "cannot read the database's settings", &sql).await?;
        let row = rows
            .first()
            .ok_or_else(|| Fault::internal("the database has no row in pg_database"))?;
        Ok(Self {
            name: row.text(0),
            owner: row.text(1),
            locale: LocaleFacts {
                encoding: row.text(2),
                collate: row.text(3),
                ctype: row.text(4),
                provider: row.text(5).chars().next().unwrap_or('c'),
                locale: row.maybe(6).map(str::to_owned),
                icu_rules: row.maybe(7).map(str::to_owned),
                version: row.maybe(8).map(str::to_owned),
            },
            tablespace: row.text(9),
            allow_connections: row.flag(10),
            connection_limit: row.number(11)?,
            is_template: row.flag(12),
            comment: row.maybe(13).and_then(|comment| {
                let comment = if row.text(2) == "SQL_ASCII" {
                    text::read_hex(comment)
                } else {
                    comment.to_owned()
                };
                // Somebody may have opened a moved database again. A restored one has not moved.
                remove_mark(&comment).map(str::to_owned)
            }),
            grants: parse_rights(row, 14)?,
            settings: database_settings(session).await?,
            result_settings: Some(ResultSettings::capture(session).await?),
            search_path: row.text(15),
            has_public: row.flag(16),
            has_public_comment: row.flag(17),
            extensions: extensions(session).await?,
            server_major,
        })
    }
}

async fn database_settings(
    session: &Session,
) -> Result<Vec<(Option<String>, StoredSetting)>, Fault> {
    let sql = format!(
        "SELECT CASE s.setrole WHEN 0 THEN NULL ELSE pg_get_userbyid(s.setrole) END, {SETTINGS} \
         FROM pg_catalog.pg_db_role_setting AS s JOIN pg_catalog.pg_database AS d ON d.oid = s.setdatabase \
         WHERE d.datname = current_database() ORDER BY s.setrole"
    );
    let mut list = Vec::new();
    for row in query_rows(session, "cannot read the database's settings", &sql).await? {
        let role = row.maybe(0).map(str::to_owned);
        for setting in parse_settings(row.list(1)?) {
            list.push((role.clone(), setting));
        }
    }
    Ok(list)
}

async fn extensions(session: &Session) -> Result<Vec<Extension>, Fault> {
    let rows = query_rows(
        session,
        "cannot read extensions",
        "SELECT e.extname, e.extversion, n.nspname FROM pg_catalog.pg_extension AS e \
         JOIN pg_catalog.pg_namespace AS n ON n.oid = e.extnamespace WHERE e.extname <> 'plpgsql' \
         ORDER BY e.extname COLLATE \"C\"",
    )
    .await?;
    Ok(rows
        .into_iter()
        .map(|row| Extension {
            name: row.text(0),
            version: row.text(1),
            schema: row.text(2),
        })
        .collect())
}
