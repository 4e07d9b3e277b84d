//! The steps with which a provider's customers change a server.

use super::Provider;
use crate::identifier::quote;

/// When a changed setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Takes {
    Reload,
    Restart,
}

impl Provider {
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

    /// Returns the remedy that limits the WAL which a slot retains, or `None` if customers cannot set
    /// a limit. Slots rarely reach it.
    pub fn limit_slots(self) -> Option<String> {
        // The forms of providers take a number of MB, without a unit.
        let limit = match self {
            Self::Azure | Self::Neon | Self::Heroku => return None,
            Self::Own => "16GB",
            // Cloud SQL takes no lower limit.
            Self::Google => "102400",
            // This is its default. A free project has a disk of 2 GB.
            Self::Supabase => "512",
            Self::Amazon | Self::PlanetScale | Self::Aiven => "16384",
        };
        Some(self.set("max_slot_wal_keep_size", limit, Takes::Reload))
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
            Self::Aiven => {
                format!("set {setting} to {value} in the advanced configuration of the service")
            }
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
            Self::Own | Self::Google | Self::Azure | Self::Supabase | Self::Aiven => {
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
