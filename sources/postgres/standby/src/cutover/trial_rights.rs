//! Lends the users of a pooler what a login needs, for a trial. Before its promotion, a standby admits no role of the
//! application.

use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::database_move::DatabaseMove;
use crate::change;

/// Selects the privileges that a login may need, and whether each of the roles has them.
const LOGIN_PRIVILEGES: &str = include_str!("login_privileges.sql");

/// Who logs in through the poolers.
#[derive(Debug, Default)]
pub struct PoolUsers {
    pub roles: BTreeSet<String>,
    /// The queries with which the poolers may ask a database for passwords.
    pub password_queries: BTreeSet<String>,
}

impl PoolUsers {
    /// Returns the words of the queries, among which are the names of the objects that they use.
    fn list_words(&self) -> BTreeSet<String> {
        let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '_';
        let queries = self.password_queries.iter();
        let words = queries.flat_map(|query| query.split(is_separator));
        words.map(str::to_lowercase).collect()
    }
}

/// A privilege of a role.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LentRight {
    role: String,
    /// As in `GRANT`, but without the name of a database, which differs between the servers.
    privilege: String,
}

const CONNECT: &str = "CONNECT";

impl LentRight {
    fn write_privilege(&self, database: &str) -> String {
        if self.privilege == CONNECT {
            return format!("{CONNECT} ON DATABASE {}", quote(database));
        }
        self.privilege.clone()
    }
}

fn write_array<'a>(words: impl IntoIterator<Item = &'a String>) -> String {
    let literals: Vec<String> = words.into_iter().map(|word| literal(word)).collect();
    format!("ARRAY[{}]::pg_catalog.text[]", literals.join(", "))
}

async fn list_rights(
    session: &Session,
    users: &PoolUsers,
    is_held: bool,
) -> Result<BTreeSet<LentRight>, Fault> {
    let sql = format!(
        "WITH given (roles, words) AS (SELECT {}, {}) {LOGIN_PRIVILEGES}",
        write_array(&users.roles),
        write_array(&users.list_words())
    );
    let mut rows = query_rows(
        session,
        "cannot read the rights of the pooler's users",
        &sql,
    )
    .await?;
    rows.retain(|row| row.flag("is_held") == is_held);
    let rights = rows.iter().map(|row| LentRight {
        role: row.text("role"),
        privilege: row.text("privilege"),
    });
    Ok(rights.collect())
}

impl DatabaseMove {
    /// Grants in the standby what the users have in the old database. Adds each grant to `lent` at once, so that it is
    /// taken back after an error too.
    pub(super) async fn lend_rights(
        &self,
        users: &PoolUsers,
        lent: &mut Vec<LentRight>,
    ) -> Result<(), Fault> {
        let old = self.old.enter(Purpose::Control).await?;
        let held = list_rights(&old, users, true).await?;
        for right in list_rights(&self.session, users, false).await? {
            if !held.contains(&right) {
                continue;
            }
            let privilege = right.write_privilege(&self.name);
            let grant = format!("GRANT {privilege} TO {}", quote(&right.role));
            // The trial shows what a refusal means.
            if self
                .session
                .attempt(self.session.execute(&grant))
                .await?
                .is_ok()
            {
                lent.push(right);
            }
        }
        Ok(())
    }

    pub(super) async fn take_rights_back(&self, lent: &[LentRight]) -> Result<(), Fault> {
        for right in lent {
            let privilege = right.write_privilege(&self.name);
            let revoke = format!("REVOKE {privilege} FROM {}", quote(&right.role));
            change(&self.session, &revoke).await?;
        }
        Ok(())
    }
}
