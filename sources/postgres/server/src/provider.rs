//! The ways in which managed PostgreSQL services let their users change a server.

use holdfast_types::Fault;

use crate::identifier::quote;
use crate::session::Session;
use crate::text_row::query_rows;

/// Selects the prefixes of the providers' own settings, and their own roles.
const SIGNS: &str =
    "SELECT DISTINCT pg_catalog.split_part(s.name, '.', 1) FROM pg_catalog.pg_settings s
    WHERE s.name ~ '^(rds|cloudsql|alloydb|azure|neon|supautils)[.]'
    UNION SELECT r.rolname::text FROM pg_catalog.pg_roles r
    WHERE r.rolname IN ('neon_superuser', 'pscale_admin', 'heroku_admin', 'supabase_admin')";

/// The server's operator, as inferred from its settings and roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provider {
    /// A self-managed server.
    Own,
    /// Amazon RDS or Aurora.
    Amazon,
    /// Google Cloud SQL or AlloyDB.
    Google,
    /// Azure Database.
    Azure,
    Neon,
    PlanetScale,
    Heroku,
    Supabase,
}

/// When a changed setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Takes {
    Reload,
    Restart,
}

impl Provider {
    pub async fn find(session: &Session) -> Result<Self, Fault> {
        // Heroku runs some of its servers on Aurora, so it comes before Amazon.
        const KNOWN: [(&str, Provider); 10] = [
            ("heroku_admin", Provider::Heroku),
            ("pscale_admin", Provider::PlanetScale),
            ("neon", Provider::Neon),
            ("neon_superuser", Provider::Neon),
            ("supautils", Provider::Supabase),
            ("supabase_admin", Provider::Supabase),
            ("rds", Provider::Amazon),
            ("cloudsql", Provider::Google),
            ("alloydb", Provider::Google),
            ("azure", Provider::Azure),
        ];
        // A server that was restored from a provider has its roles, and a superuser.
        let rows = query_rows(session, "cannot read the server's settings", SIGNS).await?;
        let counts = |sign: &str| !(session.info().superuser && sign.contains('_'));
        let has = |sign: &str| counts(sign) && rows.iter().any(|row| row.text(0) == sign);
        let found = KNOWN.into_iter().find(|(sign, _)| has(sign));
        Ok(found.map_or(Self::Own, |(_, provider)| provider))
    }

    /// Returns the remedy that sets `wal_level = logical`.
    pub fn logical_log(self) -> String {
        match self {
            Self::Amazon => self.set("rds.logical_replication", "1", Takes::Restart),
            Self::Google => {
                "set the flag cloudsql.logical_decoding (AlloyDB: alloydb.logical_decoding) to on; the instance restarts".to_owned()
            }
            Self::Neon => {
                "enable Logical Replication in the project's settings; its computes restart".to_owned()
            }
            _ => self.set("wal_level", "logical", Takes::Restart),
        }
    }

    /// Returns the remedy that raises a setting that needs a restart.
    pub fn raise(self, setting: &str, value: i64) -> String {
        self.set(setting, &value.to_string(), Takes::Restart)
    }

    /// Returns the remedy that changes a setting.
    pub fn set(self, setting: &str, value: &str, takes: Takes) -> String {
        let then = |restart: &'static str| match takes {
            Takes::Reload => "",
            Takes::Restart => restart,
        };
        match self {
            Self::Own => {
                let literal = match value.parse::<i64>() {
                    Ok(_) => value.to_owned(),
                    Err(_) => format!("'{value}'"),
                };
                let end = match takes {
                    Takes::Reload => "SELECT pg_reload_conf();",
                    Takes::Restart => "-- then restart the server",
                };
                format!("ALTER SYSTEM SET {setting} = {literal}; {end}")
            }
            Self::Amazon => format!(
                "set {setting} = {value} in the parameter group{}",
                then(", then reboot the instance")
            ),
            Self::Google => format!(
                "set the flag {setting} to {value}{}",
                then("; the instance restarts")
            ),
            Self::Azure => format!(
                "set the server parameter {setting} to {value}{}",
                then(", then restart the server")
            ),
            Self::PlanetScale => format!("set {setting} to {value} under Clusters, Parameters"),
            Self::Supabase => {
                format!("supabase postgres-config update --experimental --config {setting}={value}")
            }
            Self::Neon => {
                format!("users cannot set {setting} on Neon: ask its support for {value}")
            }
            Self::Heroku => format!("not possible here: Heroku does not let users set {setting}"),
        }
    }

    /// Returns the remedy that lets a role create replication slots.
    pub fn replication_right(self, role: &str) -> String {
        match self {
            Self::Amazon => format!("GRANT rds_replication TO {};", quote(role)),
            Self::Neon => {
                "use a role that was made in Neon's console, CLI or API: only those may replicate"
                    .to_owned()
            }
            Self::PlanetScale => {
                "use the default role, or make one with replication in PlanetScale's dashboard"
                    .to_owned()
            }
            Self::Heroku => {
                "not possible here: Heroku gives no role the right to replicate".to_owned()
            }
            Self::Own | Self::Google | Self::Azure | Self::Supabase => {
                format!("ALTER ROLE {} REPLICATION;", quote(role))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_of_ones_own_gets_alter_system() {
        use Provider::{Amazon, Azure, Google, Heroku, Neon, PlanetScale, Supabase};
        for provider in [Amazon, Google, Azure, Neon, PlanetScale, Heroku, Supabase] {
            for remedy in [
                provider.logical_log(),
                provider.raise("max_wal_senders", 20),
            ] {
                // A plan prints a remedy as a comment unless it begins with a keyword.
                assert!(
                    remedy.starts_with(char::is_lowercase),
                    "{provider:?}: {remedy}"
                );
            }
        }
        assert_eq!(
            Provider::Own.set("max_slot_wal_keep_size", "16GB", Takes::Reload),
            "ALTER SYSTEM SET max_slot_wal_keep_size = '16GB'; SELECT pg_reload_conf();"
        );
    }
}
