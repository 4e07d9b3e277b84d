//! The entries of a fleet file. A setting has the name of its flag in `protect` or `schedule add`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::secrets::{SecretReference, TextOrSecret};

/// A list, whose brackets may be left out around a single item.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a text in quotes, or a list of those")]
pub(super) enum List<T> {
    Many(Vec<T>),
    One(T),
}

impl<T> List<T> {
    /// Returns `None` for no items.
    pub(super) fn of(mut items: Vec<T>) -> Option<Self> {
        if items.len() > 1 {
            Some(Self::Many(items))
        } else {
            items.pop().map(Self::One)
        }
    }

    pub(super) fn into_items(list: Option<Self>) -> Vec<T> {
        match list {
            None => Vec::new(),
            Some(Self::One(item)) => vec![item],
            Some(Self::Many(items)) => items,
        }
    }
}

/// `[stores.NAME]`
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoreEntry {
    pub(super) uri: Option<TextOrSecret>,
}

/// The settings of `[servers.NAME]` that say how to reach the server.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServerEntry {
    pub(super) address: Option<String>,
    pub(super) password: Option<SecretReference>,
    pub(super) locality: Option<String>,
    pub(super) replica: Option<String>,
    pub(super) replica_password: Option<SecretReference>,
    pub(super) streams: Option<u32>,
    pub(super) max_rate_mib: Option<u32>,
    pub(super) wal_budget_gib: Option<u32>,
    pub(super) kind: Option<String>,
    /// Whether the server gets a schedule of its own name.
    pub(super) protect: Option<bool>,
    /// The servers of a source that has several, instead of `address`.
    pub(super) members: Option<BTreeMap<String, ServerEntry>>,
}

/// `[schedules.LABEL]`, and the other settings of `[servers.NAME]`.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ScheduleEntry {
    pub(super) server: Option<String>,
    pub(super) databases: Option<List<String>>,
    pub(super) tables: Option<List<String>>,
    pub(super) into: Option<List<String>>,
    pub(super) passphrase: Option<SecretReference>,
    pub(super) kms: Option<List<TextOrSecret>>,
    pub(super) encrypted: Option<bool>,
    pub(super) recovery_point: Option<String>,
    pub(super) recurring: Option<String>,
    pub(super) full_backup: Option<String>,
    pub(super) time_zone: Option<String>,
    pub(super) keep: Option<String>,
    pub(super) keep_fulls: Option<u32>,
    pub(super) keep_daily: Option<u32>,
    pub(super) keep_weekly: Option<u32>,
    pub(super) keep_monthly: Option<u32>,
    pub(super) keep_yearly: Option<u32>,
    pub(super) shed: Option<bool>,
    pub(super) prove: Option<String>,
    pub(super) prove_into: Option<String>,
    pub(super) refresh: Option<RefreshEntry>,
    pub(super) revision_history: Option<bool>,
    pub(super) execution_locality: Option<String>,
    pub(super) on_execution_failure: Option<String>,
    pub(super) on_previous_running: Option<String>,
    pub(super) ignore_existing_backups: Option<bool>,
    pub(super) accept: Option<Vec<String>>,
    pub(super) copy: Option<CopyEntry>,
    /// The options of each backup, by their names in SQL.
    pub(super) options: Option<toml::Table>,
}

/// The masked copy that a schedule refreshes. `mask` and `sql` name files.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RefreshEntry {
    pub(super) database: Option<String>,
    pub(super) into: Option<String>,
    pub(super) recurring: Option<String>,
    pub(super) mask: Option<String>,
    pub(super) sql: Option<String>,
    pub(super) r#for: Option<List<String>>,
    pub(super) link: Option<List<String>>,
    pub(super) accept: Option<List<String>>,
    pub(super) exclude_table_data: Option<List<String>>,
    pub(super) same_masks: Option<bool>,
}

/// A schedule's second collection.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CopyEntry {
    pub(super) to: Option<List<String>>,
    pub(super) keep: Option<String>,
    pub(super) keep_fulls: Option<u32>,
    pub(super) keep_daily: Option<u32>,
    pub(super) keep_weekly: Option<u32>,
    pub(super) keep_monthly: Option<u32>,
    pub(super) keep_yearly: Option<u32>,
    pub(super) shed: Option<bool>,
    pub(super) merge_localities: Option<bool>,
    pub(super) tested: Option<bool>,
}

/// `[standbys.NAME]`
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StandbyEntry {
    /// The server or schedule whose backups it is made from.
    pub(super) of: Option<String>,
    /// The server on which the standby is kept.
    pub(super) on: Option<String>,
    pub(super) database: Option<String>,
    pub(super) new_db_name: Option<String>,
    pub(super) delay: Option<String>,
    pub(super) reader: Option<String>,
    pub(super) no_owner: Option<bool>,
    pub(super) no_grants: Option<bool>,
    pub(super) skip_missing_roles: Option<bool>,
}

/// `[alarms.NAME]`
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AlarmEntry {
    pub(super) kind: Option<String>,
    pub(super) url: Option<SecretReference>,
    pub(super) secret: Option<SecretReference>,
    pub(super) server: Option<String>,
    pub(super) mail_from: Option<TextOrSecret>,
    pub(super) mail_to: Option<List<TextOrSecret>>,
    pub(super) ca_certificates: Option<SecretReference>,
}

/// `[users.NAME]`
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UserEntry {
    pub(super) password: Option<SecretReference>,
    /// Each is `ROLE`, or `ROLE on SERVER`.
    pub(super) roles: Option<List<String>>,
}
