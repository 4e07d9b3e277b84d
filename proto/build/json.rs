//! `Serialize` for the messages that `--json` prints.
//!
//! A field appears under its own name and with its own value, unless a rule here applies. A new
//! field of a listed message therefore appears by itself. A redacted field does not.

use protox::prost_reflect::DescriptorPool;
use tonic_prost_build::Builder;

use crate::redact::is_redacted;

/// A `serde` attribute, and the fields that it applies to, separated by spaces.
type Rule = (&'static str, &'static str);

// The functions are in `src/json.rs`.
const NULL: &str = r#"serialize_with = "crate::json::null_if_default""#;
const NULL_IF_NEGATIVE: &str = r#"serialize_with = "crate::json::null_if_negative""#;
const ID: &str = r#"serialize_with = "crate::json::id""#;
const ID_OR_NULL: &str = r#"serialize_with = "crate::json::id_or_null""#;
const ID_OR_EMPTY: &str = r#"serialize_with = "crate::json::id_or_empty""#;
const IDS: &str = r#"serialize_with = "crate::json::ids""#;
const SORTED: &str = r#"serialize_with = "crate::json::sorted""#;
const AS_SQL: &str = r#"serialize_with = "crate::json::as_sql""#;
const INLINE: &str = r#"flatten, serialize_with = "crate::json::or_default""#;
const IF_SET: &str = r#"skip_serializing_if = "crate::json::is_default""#;
const SKIP: &str = "skip";

#[rustfmt::skip]
const MESSAGES: &[(&str, &[Rule])] = &[
    ("Acknowledgement", &[(NULL, "until")]),
    // The prefix is redacted for requests, where it may hold credentials by mistake.
    ("AllowedStore", &[(r#"rename = "prefix""#, "prefix"), (NULL, "source")]),
    ("AllowStoreResponse", &[]),
    ("AuditEntry", &[(ID_OR_NULL, "job"), (NULL, "user source error")]),
    ("Backup", &[(NULL, "revision_start"), (IF_SET, "options"), (SKIP, "recorded")]),
    ("Calendar", &[]),
    ("Caller", &[(NULL, "name expires")]),
    ("Chain", &[
        (NULL, "expires kept"),
        (IF_SET, "backups options log_end pin"),
        (SKIP, "source target"),
    ]),
    ("CheckResidencyResponse", &[]),
    ("ClusterKeys", &[]),
    ("ClusterStatusResponse", &[
        (NULL, "cluster_id leader leader_address ledger_digest"),
        (SORTED, "settings"),
        (SKIP, "acknowledgements catching_up cluster_keys foreign_slots notification_channels"),
        (SKIP, "leader_unheard"),
    ]),
    ("ColumnChange", &[]),
    ("Connection", &[]),
    ("Coordinator", &[(NULL, "matched_index version silent_since")]),
    ("DatabaseProtection", &[
        (NULL, "restorable_until recovery_point_seconds"),
        (ID_OR_NULL, "schedule follow_job"),
        (SKIP, "lacks_point awaits_log"),
    ]),
    ("Deletion", &[(NULL, "name")]),
    ("ExpiredChain", &[]),
    ("ExpiringChain", &[(NULL, "end reason"), (IF_SET, "sheds")]),
    ("Fault", &[(NULL, "hint"), (IF_SET, "kind")]),
    ("FaultKind", &[(IF_SET, "sql_state database place accept")]),
    ("FollowedDatabase", &[
        (NULL, "position error complete_until hindrance"),
        (IF_SET, "large_changes new_databases open_transaction error_kind"),
    ]),
    ("Hold", &[
        (ID, "id"),
        (ID_OR_EMPTY, "job"),
        (NULL, "collection chain left_on"),
        (SKIP, "failed_checks"),
    ]),
    ("HoldStanding", &[]),
    ("Job", &[
        (ID, "id"),
        (ID_OR_NULL, "hold restore_test_of"),
        (NULL, "running_status created started finished pause_reason path collection source as_of"),
        (NULL, "owner"),
        (NULL_IF_NEGATIVE, "eta_seconds"),
        (IF_SET, "followed standby typed_notes purpose"),
        // The command line adds the age, which is null without a hold.
        (SKIP, "hold_age_seconds schedule schedule_due waits"),
    ]),
    ("JobMember", &[(NULL, "locality")]),
    ("KeyFile", &[]),
    ("KeyNeed", &[(NULL, "key"), (IDS, "jobs")]),
    ("LargeChange", &[(NULL, "transaction"), (IF_SET, "table since")]),
    ("Layer", &[
        (NULL, "start"),
        (ID_OR_NULL, "job"),
        (IF_SET, "options"),
        (SKIP, "files is_read target"),
    ]),
    ("LayerTable", &[(SKIP, "relation")]),
    ("ListAllowedStoresResponse", &[]),
    ("ListBackupsResponse", &[(IF_SET, "remains")]),
    ("ListChannelsResponse", &[]),
    ("ListGrantsResponse", &[]),
    ("LogGap", &[]),
    ("LogWindow", &[(NULL, "complete_until")]),
    ("ListChangesResponse", &[
        (NULL, "kept_until"),
        (IF_SET, "deletions"),
        (SKIP, "buckets continuation of_customer"),
    ]),
    ("Member", &[
        (NULL, "locality"),
        // It is redacted for requests, where it may hold a password by mistake.
        (r#"rename = "address""#, "address"),
        (IF_SET, "streams bytes_per_second wal_budget replica"),
        (SKIP, "clear_password"),
    ]),
    ("MemberResidency", &[(NULL, "locality")]),
    ("NamedPoint", &[]),
    ("NamedPoints", &[]),
    ("NewDatabase", &[]),
    ("NoteKind", &[(IF_SET, "time description database place")]),
    ("ObjectChange", &[]),
    ("Notification", &[(ID, "id"), (NULL, "source resolved")]),
    ("NotificationChannel", &[(NULL, "source last_delivery failing_since last_error")]),
    ("OpenTransaction", &[(NULL, "pid")]),
    ("PinBackupResponse", &[]),
    ("ProcessKeys", &[]),
    ("ProtectionSummary", &[(NULL, "source oldest newest")]),
    ("RecordedDamage", &[(ID, "job")]),
    ("RecordedPromise", &[(NULL, "recovery_point_seconds")]),
    ("RecordedRead", &[]),
    ("RestoredObject", &[]),
    ("Retention", &[]),
    ("RestoreTest", &[(ID_OR_NULL, "running"), (NULL, "into_source next_run overdue_since")]),
    ("RestoreTestResult", &[(ID_OR_NULL, "job"), (NULL, "collection chain backup_end"), (IF_SET, "sample not_restored")]),
    ("RoleGrant", &[(NULL, "source")]),
    ("RoleResponse", &[]),
    ("RunningTask", &[(NULL, "relation doing")]),
    ("ScheduleCopy", &[(ID_OR_NULL, "running"), (NULL, "keep keep_fulls current_as_of error")]),
    ("Schedule", &[
        (IF_SET, "keep_calendar time_zone copy losses"),
        (SKIP, "losses_unknown"),
        (ID, "id"),
        (ID_OR_NULL, "partner last_job last_expiry"),
        (IDS, "running"),
        (NULL, "next_run state execution_locality last_due keep keep_fulls"),
        (NULL, "overdue_since newest_backup owner"),
        (INLINE, "target"),
        (SORTED, "locality_stores"),
        (r#"rename = "encryption""#, "keys"),
        (AS_SQL, "options"),
        (SKIP, "waiting state_kind"),
    ]),
    ("ScheduleKeys", &[(r#"rename = "former_keys_kept""#, "former")]),
    ("Shortfall", &[]),
    ("Source", &[
        (NULL, "registered"),
        (SKIP, "collections moved protection stored_bytes"),
        (SKIP, "databases clock_differences lost_commits"),
    ]),
    ("StoreResidency", &[(NULL, "tier")]),
    ("RowChange", &[]),
    ("RowVersion", &[]),
    ("ShowRowResponse", &[(SKIP, "continuation")]),
    ("SubmitJobResponse", &[(ID, "job"), (NULL, "path")]),
    ("TableChanges", &[]),
    ("TablePath", &[(NULL, "path")]),
    ("TableUndo", &[]),
    ("Transaction", &[(NULL, "id commit since")]),
    ("TypedNote", &[]),
    ("UndoConflict", &[(IF_SET, "dependents")]),
    ("UndoPlan", &[(SKIP, "script continuation next_conflicts"), (IF_SET, "extent paths refusal until")]),
    ("Standby", &[(NULL_IF_NEGATIVE, "lag_seconds")]),
    ("StandbyStatus", &[(NULL, "as_of compared_at hindrance blocker")]),
    ("Target", &[]),
    ("TaskStep", &[]),
    ("TestRecord", &[
        (ID, "schedule"),
        (ID_OR_NULL, "job"),
        (NULL, "source chain backup_end sample error_code error"),
    ]),
    ("Token", &[(NULL, "user created_by last_used")]),
    ("UnprotectedPeriod", &[]),
    ("UnreadableRecord", &[]),
    ("User", &[]),
    ("UserGrant", &[(NULL, "source")]),
    ("Worker", &[(ID, "incarnation"), (NULL, "locality missing_since")]),
    ("WrapperKey", &[(NULL, "label kdf")]),
];

/// Adds the `serde` attributes. Fails if a rule names something that does not exist.
pub(crate) fn configure(mut builder: Builder, pool: &DescriptorPool) -> Result<Builder, String> {
    for (name, rules) in MESSAGES {
        let message = pool.get_message_by_name(&format!("holdfast.v1.{name}"));
        let message = message.ok_or_else(|| format!("there is no message {name}"))?;
        let path = format!(".{}", message.full_name());
        builder = builder.message_attribute(&path, "#[derive(serde::Serialize)]");
        let mut rules: Vec<Rule> = (rules.iter())
            .flat_map(|&(rule, fields)| fields.split(' ').map(move |field| (rule, field)))
            .collect();
        for field in message.fields() {
            let place = rules.iter().position(|(_, name)| *name == field.name());
            let rule = place.map(|place| rules.remove(place).0);
            if let Some(rule) = rule.or(is_redacted(&field).then_some(SKIP)) {
                let path = format!("{path}.{}", field.name());
                builder = builder.field_attribute(path, format!("#[serde({rule})]"));
            }
        }
        if let Some((_, field)) = rules.first() {
            return Err(format!("{name}.{field} does not exist, or has two rules"));
        }
    }
    Ok(builder)
}
