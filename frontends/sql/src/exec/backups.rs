//! SHOW BACKUPS, SHOW BACKUP and ALTER BACKUP.

use holdfast_client::{point_row, v1, window_rows};
use holdfast_types::{Timestamp, printable};
use std::collections::BTreeMap;

use super::columns::list_recorded_options;
use super::contents::{ChainDefinitions, ExtraColumns, contents};
use super::{Execution, StatementResult};
use crate::error::{SqlError, state};
use crate::rows::{Rows, Value};
use crate::syntax::ast::{AlterBackup, BackupDetail, ShowBackup, ShowBackups};
use crate::syntax::expression::{Expr, Str};

/// The maximum number of backups listed by id unless both time bounds are given, as in CockroachDB.
const MAX_LISTED_BACKUPS: usize = 50;
/// The maximum number of problems listed in an error.
const MAX_LISTED_PROBLEMS: usize = 10;

/// The time bounds of a list.
struct TimeBounds {
    newer: Option<Timestamp>,
    older: Option<Timestamp>,
}

impl TimeBounds {
    fn holds(&self, end: Option<Timestamp>) -> bool {
        self.newer
            .is_none_or(|newer| end.is_some_and(|end| end > newer))
            && self
                .older
                .is_none_or(|older| end.is_some_and(|end| end < older))
    }

    fn is_closed(&self) -> bool {
        self.newer.is_some() && self.older.is_some()
    }
}

impl Execution<'_> {
    pub(super) async fn show_backups(
        &self,
        show: &ShowBackups,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let by_id = show.has_index || self.session.lists_ids();
        if show.has_revision_start && !by_id {
            let error = SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                "REVISION START TIME applies to individual backups, but this statement lists chains",
            );
            return Err(error.hint("write WITH INDEX, REVISION START TIME, or SET use_backups_with_ids = on, to list individual backups"));
        }
        let between = TimeBounds {
            newer: self.bound("NEWER THAN", show.newer_than.as_ref())?,
            older: self.bound("OLDER THAN", show.older_than.as_ref())?,
        };
        // The default store contains all the manifests.
        let (collection, _) = self.stores(&show.collection)?;
        let request = v1::ListBackupsRequest {
            collection,
            backups: by_id,
            revisions: show.has_revision_start,
            options: !by_id,
        };
        let mut chains = self.api().list_backups(request).await?.chains;
        if by_id {
            let backups = chains.into_iter().flat_map(|chain| chain.backups);
            let mut matching: Vec<_> = backups
                .map(|backup| (time_of(&backup.end), backup))
                .filter(|(end, _)| between.holds(*end))
                .collect();
            matching.sort_by(|(left, _), (right, _)| right.cmp(left));
            if !between.is_closed() {
                self.truncate_with_notice(&mut matching).await;
            }
            for (end, backup) in matching {
                let mut row = vec![Value::Text(backup.id), end.map_or(Value::Null, Value::Time)];
                if show.has_revision_start {
                    row.push(time(&backup.revision_start));
                }
                rows.push(row);
            }
            return Ok(rows);
        }
        chains.sort_by(|left, right| left.subdir.cmp(&right.subdir));
        chains.retain(|chain| between.holds(time_of(&chain.end)));
        for chain in chains {
            let mut row = vec![
                Value::Text(format!("/{}", chain.subdir)),
                time(&chain.start),
                time(match chain.log_end.as_str() {
                    "" => &chain.end,
                    end => end,
                }),
                Value::count(u64::from(chain.layers)),
                Value::time(&chain.expires),
                Value::some_text(chain.kept),
            ];
            row.extend(recorded_values(&chain.options));
            rows.push(row);
        }
        Ok(rows)
    }

    fn bound(&self, what: &str, expr: Option<&Expr>) -> Result<Option<Timestamp>, SqlError> {
        expr.map(|expr| self.instant(what, expr)).transpose()
    }

    /// Truncates a list that lacks a time bound, and sends a notice about it.
    async fn truncate_with_notice<T>(&self, list: &mut Vec<T>) {
        let more = list.len().saturating_sub(MAX_LISTED_BACKUPS);
        if more > 0 {
            list.truncate(MAX_LISTED_BACKUPS);
            let text = format!("{more} older backups are not listed");
            let hint = "use NEWER THAN and OLDER THAN to list all backups of a shorter period";
            self.notice(text, Some(hint)).await;
        }
    }

    /// Executes ADD NEW_KMS … WITH OLD_KMS …, which lets additional keys decrypt a chain.
    pub(super) async fn alter_backup(
        &self,
        alter: &AlterBackup,
    ) -> Result<StatementResult, SqlError> {
        let Some(collection) = &alter.collection else {
            return Err(SqlError::unsupported(
                "ALTER BACKUP without IN: write ALTER BACKUP 'subdirectory' IN 'collection'",
            ));
        };
        let keys = |uris: &[Str]| {
            let kms = uris.iter().map(|uri| self.text(uri));
            Ok::<_, SqlError>(Some(v1::EncryptionKeys {
                kms: kms.collect::<Result<_, _>>()?,
                ..v1::EncryptionKeys::default()
            }))
        };
        let request = v1::ChangeKeysRequest {
            collection: self.text(collection)?,
            subdir: self.text(&alter.subdir)?,
            old: keys(&alter.old_kms)?,
            add: keys(&alter.new_kms)?,
            drop: Vec::new(),
        };
        self.api().change_keys(request).await?;
        Ok(StatementResult::Done("ALTER BACKUP".to_owned()))
    }

    pub(super) async fn show_backup(
        &self,
        show: &ShowBackup,
        rows: Rows,
    ) -> Result<Rows, SqlError> {
        let options = &show.options;
        if show.detail == BackupDetail::Ranges {
            return Err(SqlError::meaningless(
                "SHOW BACKUP RANGES: a layer always covers whole tables",
            )
            .hint(
                "SHOW BACKUP lists the tables, and SHOW BACKUP FILES which keys each file holds",
            ));
        }
        let (collection, more_collections) = self.stores(&show.collection)?;
        let request = v1::ShowBackupRequest {
            collection,
            more_collections,
            encryption: self.encryption(options)?,
            subdir: self.text(&show.subdir)?,
            check_files: options.has("check_files"),
            list_files: show.detail == BackupDetail::Files,
            as_of: String::new(),
            log_windows: matches!(show.detail, BackupDetail::Contents | BackupDetail::Windows)
                && !options.has("as_json"),
            retention: false,
        };
        let columns = ExtraColumns::of(show);
        let definitions = if columns.need_definitions() && !options.has("as_json") {
            self.definitions(request.clone()).await?
        } else {
            ChainDefinitions::default()
        };
        let shown = self.api().show_backup(request).await?;
        if show.detail == BackupDetail::Validate {
            return Ok(validation(&shown, rows));
        }
        if options.has("check_files") && !shown.problems.is_empty() {
            return Err(chain_error(&shown));
        }
        for problem in &shown.problems {
            self.notice(problem.as_str(), None).await;
        }
        if show.detail == BackupDetail::Files {
            if let more @ 1.. = shown.files_left_out {
                let cut = format!("{more} more files are in the collection, and not listed");
                self.notice(cut, None).await;
            }
            return Ok(files(shown, rows));
        }
        if options.has("as_json") {
            return Ok(manifests(shown, rows));
        }
        if show.detail == BackupDetail::Windows {
            return Ok(windows(&shown, rows));
        }
        if !shown.restorable.is_empty() {
            let windows = shown.restorable.join(", ");
            self.notice(format!("restorable: {windows}"), None).await;
        }
        for log in &shown.logs {
            let places = log.places.join(", ");
            self.notice(format!("restorable LSNs of {}: {places}", log.member), None)
                .await;
        }
        self.mention_log(&shown).await;
        Ok(contents(&shown, columns, &definitions, rows))
    }

    /// Sends a notice if the chain has a collected log, with the objects that differ in its newest
    /// window.
    async fn mention_log(&self, shown: &v1::ShowBackupResponse) {
        let Some(last) = shown.log_windows.last() else {
            return;
        };
        let newest = || {
            shown
                .log_windows
                .iter()
                .filter(|window| window.start == last.start)
        };
        let mut text = format!("a collected log continues the backup of {}", last.start);
        if let Some(gap) = newest().find_map(|window| window.gaps.first()) {
            let total: u64 = newest().map(|window| window.gaps_total).sum();
            let object = printable(&gap.object);
            let reason = printable(&gap.reason);
            text.push_str(&format!(
                "; objects with a gap: {total}, such as {object} ({reason})"
            ));
        }
        let hint = "SHOW BACKUP WINDOWS lists until when each database and table can be restored";
        self.notice(text, Some(hint)).await;
    }
}

/// One value for each option that layers record, as `columns::recorded` names them.
pub(super) fn recorded_values(options: &BTreeMap<String, String>) -> impl Iterator<Item = Value> {
    list_recorded_options().map(|option| {
        options
            .get(option.name)
            .cloned()
            .map_or(Value::Null, Value::Text)
    })
}

/// Parses the instant from a position as the cluster formats it.
pub(super) fn time_of(text: &str) -> Option<Timestamp> {
    let as_of: holdfast_types::AsOf = text.parse().ok()?;
    let at = as_of.instant(Timestamp::default()).ok()?;
    Some(at.wall)
}

pub(super) fn time(text: &str) -> Value {
    time_of(text).map_or(Value::Null, Value::Time)
}

fn chain_error(shown: &v1::ShowBackupResponse) -> SqlError {
    let problems = &shown.problems;
    let error = SqlError::new(
        state::DATA_CORRUPTED,
        "the backup has missing or damaged files",
    );
    let mut listed: Vec<&str> = problems.iter().map(String::as_str).collect();
    listed.truncate(MAX_LISTED_PROBLEMS);
    let left_out = (problems.len() - listed.len()) as u64 + shown.problems_left_out;
    let mut detail = listed.join("\n");
    if left_out > 0 {
        detail.push_str(&format!("\n… and {left_out} more"));
    }
    error.detail(detail)
}

fn validation(shown: &v1::ShowBackupResponse, mut rows: Rows) -> Rows {
    if shown.problems.is_empty() {
        rows.push(vec![Value::text("No problems found!")]);
    }
    for problem in &shown.problems {
        rows.push(vec![Value::text(problem.as_str())]);
    }
    if let more @ 1.. = shown.problems_left_out {
        let text = format!("… and {more} more damaged objects");
        rows.push(vec![Value::Text(text)]);
    }
    rows
}

/// Returns one row for each database after each backup, and for each object with a gap there.
fn windows(shown: &v1::ShowBackupResponse, mut rows: Rows) -> Rows {
    for window in &shown.log_windows {
        for row in window_rows(window).into_iter().chain(point_row(window)) {
            rows.push(vec![
                Value::text(window.member.as_str()),
                Value::text(window.database.as_str()),
                row.object.map_or(Value::Null, Value::Text),
                time(&window.start),
                time(row.until),
                Value::some_text(row.reason),
            ]);
        }
    }
    rows
}

/// Returns one row for each file of each layer.
fn files(shown: v1::ShowBackupResponse, mut rows: Rows) -> Rows {
    for layer in shown.layers {
        for file in layer.files {
            let home = match file.table.as_str() {
                "" => format!("/{}", file.database),
                table => format!("/{}/{table}", file.database),
            };
            let pretty = |key: &[u8], open: &str| match key {
                [] => format!("{home}/{open}"),
                key => format!("{home}/\"{}\"", key.escape_ascii()),
            };
            rows.push(vec![
                Value::Text(file.path),
                Value::text(layer.backup_type.as_str()),
                Value::Text(pretty(&file.start_key, "Min")),
                Value::Text(pretty(&file.end_key, "Max")),
                Value::Text(hex(&file.start_key)),
                Value::Text(hex(&file.end_key)),
                Value::count(file.size_bytes),
                Value::count(file.rows),
                Value::some_text(file.locality),
                Value::count(file.file_bytes),
            ]);
        }
    }
    rows
}

/// Formats bytes as PostgreSQL does.
fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().map(|byte| format!("{byte:02x}"));
    format!("\\x{}", digits.collect::<String>())
}

/// Returns one row per layer.
fn manifests(shown: v1::ShowBackupResponse, mut rows: Rows) -> Rows {
    for layer in shown.layers {
        let tables: Vec<_> = (layer.tables.iter())
            .map(|table| {
                serde_json::json!({
                    "member": table.member,
                    "database": table.database,
                    "table": table.table,
                    "rows": table.rows,
                    "size_bytes": table.size_bytes,
                })
            })
            .collect();
        let mut manifest = serde_json::json!({
            "path": layer.path,
            "backup_type": layer.backup_type,
            "start_time": layer.start,
            "end_time": layer.end,
            "revision_history": layer.revision_history,
            "rows": layer.rows,
            "size_bytes": layer.size_bytes,
            "file_bytes": layer.file_bytes,
            "objects": layer.objects,
            "job_id": layer.job,
            "source": layer.source,
            "manifest_digest": layer.manifest_digest,
            "tables": tables,
        });
        if !layer.options.is_empty() {
            manifest["options"] = serde_json::json!(layer.options);
        }
        rows.push(vec![Value::Json(manifest.to_string())]);
    }
    rows
}
