//! The roles, databases and other objects that each provider keeps on its customers' servers.
//!
//! The lists have only the objects that no general rule finds. The general rules are in the
//! restore's module `provider_share`, and also apply to a provider that is not listed here.

use super::Provider;
use crate::other_database::LOBBY;

/// A list of names. A `*` at the end of a name stands for any ending.
#[derive(Debug, Clone, Copy, Default)]
pub struct Names(&'static [&'static str]);

impl Names {
    const NONE: Self = Self(&[]);

    /// Returns whether the list has a name.
    pub fn has(self, name: &str) -> bool {
        self.0.iter().any(|listed| match listed.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == *listed,
        })
    }
}

/// A provider's own objects, and what its customers may do.
#[derive(Debug)]
pub struct Profile {
    /// The provider's name in messages.
    pub name: &'static str,
    /// The provider's superusers or databases, and the prefixes of its settings. Any of these names identifies
    /// the provider.
    pub signs: &'static [&'static str],
    /// All roles of the provider.
    pub roles: Names,
    /// The provider's roles that customers join to administer the server. Objects of these roles
    /// belong to the customer.
    pub admin_groups: Names,
    /// The provider's roles that the customer's application runs as, and that policies name.
    pub application_roles: Names,
    /// The provider's roles whose members log in with a token instead of a password.
    pub token_groups: Names,
    /// The provider's databases, which customers have no reason to enter.
    pub databases: Names,
    /// Whether the application lives in the database `postgres`, which elsewhere only takes connections.
    pub uses_maintenance_database: bool,
    /// The only database with the schemas and tables below. `None` if every database may have them.
    pub service_database: Option<&'static str>,
    /// The schemas that hold nothing of the customer's.
    pub schemas: Names,
    /// The provider's tables in other schemas, as `schema.table`.
    pub tables: Names,
    /// The schemas of extensions whose tables hold the customer's rows, but take none from the customer.
    pub closed_schemas: Names,
    /// The extensions that the provider installs without being asked.
    pub extensions: Names,
    /// The publications that the provider creates.
    pub publications: Names,
    /// The tablespaces that the provider creates.
    pub tablespaces: Names,
    /// The settings that only the provider's servers have, or that differ between those servers.
    pub settings: Names,
    /// Whether a role can be given the hash of a password.
    pub takes_password_hashes: bool,
}

const OWN: Profile = Profile {
    name: "the provider",
    signs: &[],
    roles: Names::NONE,
    admin_groups: Names::NONE,
    application_roles: Names::NONE,
    token_groups: Names::NONE,
    databases: Names::NONE,
    uses_maintenance_database: false,
    service_database: None,
    schemas: Names::NONE,
    tables: Names::NONE,
    closed_schemas: Names::NONE,
    extensions: Names::NONE,
    publications: Names::NONE,
    tablespaces: Names::NONE,
    settings: Names::NONE,
    takes_password_hashes: true,
};

const AMAZON: Profile = Profile {
    name: "Amazon RDS",
    signs: &["rdsadmin", "rds."],
    roles: Names(&[
        "rds_ad",
        "rds_extension",
        "rds_iam",
        "rds_password",
        "rds_replication",
        "rds_reserved",
        "rds_superuser",
        "rdsadmin",
        "rdsproxyadmin",
        "rdsrepladmin",
        "rdstopmgr",
        "rdswriteforwarduser",
    ]),
    admin_groups: Names(&["rds_superuser"]),
    token_groups: Names(&["rds_ad", "rds_iam"]),
    databases: Names(&["rdsadmin"]),
    tablespaces: Names(&["aurora_temp_tablespace", "rds_temp_tablespace"]),
    settings: Names(&["rds.*"]),
    ..OWN
};

const GOOGLE: Profile = Profile {
    name: "Cloud SQL",
    signs: &["cloudsqladmin", "alloydbadmin", "cloudsql.", "alloydb."],
    roles: Names(&["alloydb*", "cloudsql*"]),
    admin_groups: Names(&["alloydbsuperuser", "cloudsqlsuperuser"]),
    token_groups: Names(&["alloydbiamuser", "cloudsqliam*"]),
    databases: Names(&["alloydbadmin", "alloydbmetadata", "cloudsqladmin"]),
    extensions: Names(&["google_columnar_engine", "google_db_advisor"]),
    settings: Names(&["alloydb.*", "cloudsql.*"]),
    ..OWN
};

const AZURE: Profile = Profile {
    name: "Azure",
    signs: &["azuresu", "azure_superuser", "azure."],
    roles: Names(&[
        "azure_pg_admin",
        "azure_superuser",
        "azuresu",
        "replication",
    ]),
    admin_groups: Names(&["azure_pg_admin"]),
    databases: Names(&["azure_maintenance", "azure_sys"]),
    extensions: Names(&["azure", "pgaadauth"]),
    tablespaces: Names(&["temptblspace"]),
    settings: Names(&["azure.*"]),
    ..OWN
};

const NEON: Profile = Profile {
    name: "Neon",
    signs: &["cloud_admin", "neon."],
    roles: Names(&["cloud_admin", "neon_service", "neon_superuser"]),
    admin_groups: Names(&["neon_superuser"]),
    service_database: Some("postgres"),
    schemas: Names(&["neon", "neon_migration"]),
    tables: Names(&["public.health_check"]),
    extensions: Names(&["neon"]),
    settings: Names(&["neon.*"]),
    takes_password_hashes: false,
    ..OWN
};

const PLANET_SCALE: Profile = Profile {
    name: "PlanetScale",
    signs: &["pscale_admin"],
    roles: Names(&["pscale_admin", "pscale_superuser"]),
    admin_groups: Names(&["pscale_superuser"]),
    databases: Names(&["pscale_admin"]),
    ..OWN
};

const HEROKU: Profile = Profile {
    name: "Heroku",
    signs: &["heroku_admin"],
    roles: Names(&[
        "heroku_admin",
        "rds_*",
        "rdsadmin",
        "rdsrepladmin",
        "rdstopmgr",
    ]),
    schemas: Names(&["_heroku"]),
    ..AMAZON
};

/// The schemas `auth`, `storage` and `vault` are not listed, because they hold the customer's rows.
const SUPABASE: Profile = Profile {
    name: "Supabase",
    signs: &["supabase_admin", "supautils."],
    roles: Names(&[
        "anon",
        "authenticated",
        "authenticator",
        "cli_login_*",
        "dashboard_user",
        "pgbouncer",
        "pgsodium_key*",
        "pgtle_admin",
        "service_role",
        "supabase_*",
    ]),
    admin_groups: Names(&["supabase_privileged_role"]),
    application_roles: Names(&["anon", "authenticated", "service_role"]),
    databases: Names(&["_supabase"]),
    uses_maintenance_database: true,
    service_database: Some("postgres"),
    schemas: Names(&[
        "_analytics",
        "_realtime",
        "_supavisor",
        "graphql",
        "graphql_public",
        "net",
        "pgbouncer",
        "realtime",
    ]),
    tables: Names(&[
        "auth.schema_migrations",
        "storage.migrations",
        "supabase_functions.migrations",
    ]),
    closed_schemas: Names(&["cron"]),
    extensions: Names(&["pg_graphql", "supabase_vault"]),
    publications: Names(&["supabase_realtime*"]),
    settings: Names(&["app.settings.jwt_*", "supautils.*"]),
    ..OWN
};

const AIVEN: Profile = Profile {
    name: "Aiven or DigitalOcean",
    signs: &["_aiven", "_dodb"],
    databases: Names(&["_aiven", "_dodb"]),
    ..OWN
};

impl Provider {
    /// Returns what is the provider's.
    pub fn profile(self) -> &'static Profile {
        match self {
            Self::Own => &OWN,
            Self::Amazon => &AMAZON,
            Self::Google => &GOOGLE,
            Self::Azure => &AZURE,
            Self::Neon => &NEON,
            Self::PlanetScale => &PLANET_SCALE,
            Self::Heroku => &HEROKU,
            Self::Supabase => &SUPABASE,
            Self::Aiven => &AIVEN,
        }
    }
}

impl Profile {
    /// Returns whether a schema holds nothing of the customer's.
    pub fn has_schema(&self, database: &str, schema: &str) -> bool {
        self.serves_in(database) && self.schemas.has(schema)
    }

    /// Returns whether a table holds nothing of the customer's.
    pub fn has_table(&self, database: &str, schema: &str, table: &str) -> bool {
        self.has_schema(database, schema)
            || self.serves_in(database) && self.tables.has(&format!("{schema}.{table}"))
    }

    fn serves_in(&self, database: &str) -> bool {
        self.service_database.is_none_or(|name| name == database)
    }
}

/// Returns whether any provider, or Holdfast, has a database of this name for itself.
pub fn is_provider_database(name: &str) -> bool {
    let is_listed = |provider: &Provider| provider.profile().databases.has(name);
    name == LOBBY || Provider::KNOWN.iter().any(is_listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_providers_table_is_only_in_its_own_database() {
        let neon = Provider::Neon.profile();
        assert!(neon.has_table("postgres", "public", "health_check"));
        assert!(!neon.has_table("neondb", "public", "health_check"));
        let supabase = Provider::Supabase.profile();
        assert!(supabase.has_table("postgres", "realtime", "messages_2027_01_01"));
        assert!(!supabase.has_table("postgres", "auth", "users"));
    }

    #[test]
    fn every_sign_shows_its_own_provider() {
        for provider in Provider::KNOWN {
            for sign in provider.profile().signs {
                assert_eq!(Provider::recognise(|name| name == *sign), provider);
            }
        }
        assert_eq!(
            Provider::recognise(|name| name == "postgres"),
            Provider::Own
        );
    }
}
