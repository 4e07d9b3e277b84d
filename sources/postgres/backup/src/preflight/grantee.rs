//! The role that lacks privileges, and the groups through which that role can read all tables.

use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

use super::report::Owner;

/// The role of a session.
pub(crate) struct Grantee {
    pub(super) name: String,
    /// The quoted names of the groups.
    reading_groups: Vec<String>,
}

impl Grantee {
    pub(crate) async fn find(session: &Session) -> Result<Self, Fault> {
        let mut reading_groups = Vec::new();
        // The administrator of Cloud SQL lacks `pg_read_all_data`, and so cannot grant that group.
        if Provider::find(session).await? == Provider::Google {
            let owners = find_foreign_owners(session).await?;
            reading_groups.extend(owners.iter().map(|owner| quote(&owner.name)));
        }
        if reading_groups.is_empty() {
            reading_groups.push("pg_read_all_data".to_owned());
        }
        Ok(Self {
            name: session.info().user.clone(),
            reading_groups,
        })
    }

    /// Returns the statement after which the role can read all tables of the database.
    pub(super) fn write_grant_of_all(&self) -> String {
        format!(
            "GRANT {} TO {};",
            self.reading_groups.join(", "),
            quote(&self.name)
        )
    }
}

/// Returns the owners of the database and its objects whose rights the role lacks.
pub(super) async fn find_foreign_owners(session: &Session) -> Result<Vec<Owner>, Fault> {
    const OWNERS: &str = include_str!("grantee/foreign_owners.sql");
    let provider = Provider::find(session).await?;
    // A provider lets other roles create the extensions that need a superuser.
    let is_own_server = provider == Provider::Own;
    let rows = session.query(OWNERS, &[&is_own_server]).await?;
    let owners = rows.iter().map(|row| Owner {
        name: row.get("name"),
        is_superuser: row.get("is_superuser"),
    });
    // A restore needs none of the provider's roles, and no customer can become one.
    let owners = owners.filter(|owner| !provider.profile().roles.has(&owner.name));
    Ok(owners.collect())
}
