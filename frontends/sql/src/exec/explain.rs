//! EXPLAIN, which shows what a statement would do without running it.

use holdfast_client::v1;
use holdfast_client::v1::submit_backup_request::Layer;

use holdfast_types::{ByteCount, ErrorCode, SourceKind};

use super::backups::time_of;
use super::columns::columns_of;
use super::{Execution, StatementResult, meaningless};
use crate::error::SqlError;
use crate::rows::{Rows, Value};
use crate::syntax::ast::{Backup, Compact, CreateSchedule, JobSet, Restore, Statement, Verify};
use crate::syntax::expression::Str;
use crate::syntax::options::Options;
use crate::syntax::{Secrets, StatementDisplay};

/// The approximate size of one part of a table, in bytes. The source decides the actual size.
const PART: u64 = 64 << 20;

impl Execution<'_> {
    pub(super) async fn explain(&self, statement: &Statement) -> Result<StatementResult, SqlError> {
        if let Some(error) = meaningless::refusal(statement) {
            return Err(error);
        }
        let mut lines = vec![StatementDisplay(statement, Secrets::Hidden).to_string()];
        match statement {
            Statement::Backup(backup) => self.explain_backup(backup, &mut lines).await?,
            Statement::Restore(restore) => self.explain_restore(restore, &mut lines).await?,
            Statement::Expire(expire) => self.explain_expire(expire, &mut lines).await?,
            Statement::Verify(verify) => self.explain_verify(verify, &mut lines).await?,
            Statement::Compact(compact) => self.explain_compact(compact, &mut lines).await?,
            Statement::CreateSchedule(create) => {
                self.explain_schedule(create, &mut lines).await?;
            }
            Statement::ControlSchedules { schedules, .. } => {
                let ids = Box::pin(self.schedule_ids(schedules)).await?;
                for schedule in self.api().list_schedules().await?.schedules {
                    if ids.contains(&schedule.id) {
                        let id = schedule.id;
                        let kind = schedule.backup_type;
                        lines.push(format!("schedule: {id} \"{}\", {kind}", schedule.label));
                    }
                }
            }
            Statement::SetClusterSetting { name, .. } => {
                let settings = self.api().cluster_status().await?.settings;
                if let Some(value) = settings.get(name) {
                    lines.push(format!("now: {value}"));
                }
            }
            Statement::ControlJobs(control) => {
                if let JobSet::Query(query) = &control.jobs {
                    let ids = Box::pin(self.ids(query)).await?;
                    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
                    lines.push(format!("jobs: {}", ids.join(", ")));
                }
            }
            other => {
                if let Some(columns) = columns_of(self.session, other)? {
                    let names: Vec<_> = columns.into_iter().map(|column| column.name).collect();
                    lines.push(format!("columns: {}", names.join(", ")));
                }
            }
        }
        let explained = Statement::Explain(Box::new(statement.clone()));
        let mut rows = Rows::new(columns_of(self.session, &explained)?.unwrap_or_default());
        for line in lines {
            rows.push(vec![Value::Text(line)]);
        }
        Ok(StatementResult::Rows {
            tag: "EXPLAIN",
            rows,
        })
    }

    async fn explain_backup(
        &self,
        backup: &Backup,
        lines: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        let request = self.backup_request(backup).await?;
        let source = self.source_to_read(backup.source.as_deref()).await?;
        lines.push(format!("source: {} of kind {}", source.name, source.kind));
        let target = request.target.unwrap_or_default();
        let names = [target.databases, target.tables].concat();
        lines.push(match names.as_slice() {
            [] => "target: the whole source".to_owned(),
            names => format!("target: {}", names.join(", ")),
        });
        let subdir = match request.layer {
            Some(Layer::AppendToLatest(_)) => Some("LATEST".to_owned()),
            Some(Layer::AppendTo(subdir)) => Some(subdir),
            _ => None,
        };
        match subdir {
            None => lines.push("layer: a new full".to_owned()),
            Some(subdir) => {
                let shown = v1::ShowBackupRequest {
                    collection: request.into,
                    more_collections: request.more_into,
                    subdir,
                    check_files: false,
                    encryption: request.encryption,
                    list_files: false,
                    as_of: String::new(),
                    log_windows: false,
                    retention: false,
                };
                let chain = self.api().show_backup(shown).await?;
                let last = chain.layers.last();
                let end = last.map(|layer| layer.end.as_str()).unwrap_or_default();
                lines.push(format!(
                    "layer: an incremental on {} from {end}",
                    chain.subdir
                ));
            }
        }
        lines.push(match request.as_of.as_str() {
            "" => "as of: now".to_owned(),
            as_of => format!("as of: {as_of}"),
        });
        let kind = source.kind.parse::<SourceKind>();
        if kind.is_ok_and(|kind| kind.descriptor().has_preflight) {
            let check = v1::CheckSourceRequest {
                proposed: None,
                schedule: None,
                name: source.name.clone(),
                members: Vec::new(),
                target: None,
            };
            for member in self.api().check_source(check).await?.members {
                describe_member_check(&member, &names, lines);
            }
        }
        let mut workers = self.api().cluster_status().await?.workers;
        workers.retain(|worker| worker.missing_since.is_empty());
        for member in source.members {
            let near = workers.iter().filter(|worker| {
                member.locality.is_empty()
                    || worker.locality == member.locality
                    || worker
                        .locality
                        .starts_with(&format!("{},", member.locality))
            });
            let near: Vec<&str> = near.map(|worker| worker.id.as_str()).collect();
            let place = match member.locality.as_str() {
                "" => String::new(),
                locality => format!(" in {locality}"),
            };
            lines.push(format!(
                "member: {}{place}, workers near it: {}",
                member.name,
                match near.as_slice() {
                    [] => "none".to_owned(),
                    near => near.join(", "),
                }
            ));
        }
        Ok(())
    }

    async fn explain_restore(
        &self,
        restore: &Restore,
        lines: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        let request = self.restore_request(restore).await?;
        let from = request.from.clone();
        let more_from = request.more_from.clone();
        let as_of = request.as_of.clone();
        let encryption = request.encryption.clone();
        let subdir = request.subdir.clone();
        let answer = match self.api().check_restore(request).await {
            Ok(answer) => answer,
            // For a source that contains only rows, only name conflicts can block a restore.
            Err(fault) if fault.code == ErrorCode::Unsupported => {
                lines.push(format!("objects: {}", fault.message));
                v1::CheckRestoreResponse::default()
            }
            Err(fault) => return Err(fault.into()),
        };
        if !answer.description.is_empty() {
            lines.push(format!("plan: {}", answer.description));
        }
        let shown = v1::ShowBackupRequest {
            collection: from,
            more_collections: more_from,
            subdir,
            check_files: false,
            encryption,
            list_files: false,
            as_of,
            log_windows: false,
            retention: false,
        };
        let layers = self.api().show_backup(shown).await?.layers;
        // For a restore to a log position, the response does not say which layers are read.
        let knows_read_layers = layers.iter().any(|layer| layer.is_read);
        let read = layers
            .iter()
            .filter(|layer| layer.is_read || !knows_read_layers);
        lines.extend(read.map(layer_line));
        for member in answer.members {
            lines.push(format!("member: {}", member.name));
            if let Some(fault) = member.fault {
                lines.push(format!("  could not be checked: {}", fault.message));
                continue;
            }
            let report: serde_json::Value =
                serde_json::from_str(&member.report).unwrap_or_default();
            for finding in report["findings"].as_array().into_iter().flatten() {
                let text = |name: &str| finding[name].as_str().unwrap_or_default().to_owned();
                let level = match text("level").as_str() {
                    "fine" => "restored",
                    "handled" => "differs",
                    _ => "REFUSED",
                };
                lines.push(format!("  {level} {}: {}", text("object"), text("what")));
            }
            let advice = report["advice"].as_array().into_iter().flatten();
            lines.extend(advice.filter_map(|line| Some(format!("  {}", line.as_str()?))));
        }
        Ok(())
    }

    async fn explain_verify(
        &self,
        verify: &Verify,
        lines: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        let Some(subdir) = &verify.subdir else {
            let request = v1::ListBackupsRequest {
                collection: self.stores(&verify.collection)?.0,
                ..v1::ListBackupsRequest::default()
            };
            let chains = self.api().list_backups(request).await?.chains;
            lines.extend(
                chains
                    .iter()
                    .map(|chain| format!("chain: {}", chain.subdir)),
            );
            return Ok(());
        };
        let layer = self.layer_end(verify)?;
        let reading = self.chain(subdir, &verify.collection, &verify.options);
        let chain = reading.await?;
        let is_selected = |shown: &&v1::Layer| {
            let end = layer.as_ref().map(|layer| time_of(layer));
            end.is_none_or(|end| end == time_of(&shown.end))
        };
        let read: Vec<&v1::Layer> = chain.layers.iter().filter(is_selected).collect();
        lines.extend(read.iter().map(|layer| layer_line(layer)));
        let objects = read.iter().map(|layer| layer.objects).sum::<u64>();
        let bytes = read.iter().map(|layer| layer.file_bytes).sum();
        let bytes = ByteCount(bytes);
        lines.push(if verify.options.has("check_files") {
            format!("listed: {objects} objects, {bytes} stored; none is read")
        } else {
            format!("read: {objects} objects, {bytes} stored")
        });
        Ok(())
    }

    async fn explain_compact(
        &self,
        compact: &Compact,
        lines: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        let reading = self.chain(&compact.subdir, &compact.collection, &compact.options);
        let chain = reading.await?;
        let read = chain.layers.iter().filter(|layer| layer.is_read);
        let merged: Vec<&v1::Layer> = read.skip(1).collect();
        lines.push(match merged.len() {
            ..2 => "merged: nothing, because a restore already reads at most one layer after the full backup"
                .to_owned(),
            count => format!("merged: {count} layers into one, with the same end as the last"),
        });
        if merged.len() > 1 {
            lines.extend(merged.into_iter().map(layer_line));
        }
        Ok(())
    }

    /// Fetches a chain, including which layers a restore to its end reads.
    async fn chain(
        &self,
        subdir: &Str,
        collection: &[Str],
        options: &Options,
    ) -> Result<v1::ShowBackupResponse, SqlError> {
        let (collection, more_collections) = self.stores(collection)?;
        let request = v1::ShowBackupRequest {
            collection,
            more_collections,
            subdir: self.text(subdir)?,
            encryption: self.encryption(options)?,
            ..v1::ShowBackupRequest::default()
        };
        Ok(self.api().show_backup(request).await?)
    }

    async fn explain_schedule(
        &self,
        create: &CreateSchedule,
        lines: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        let request = v1::CreateScheduleRequest {
            dry_run: true,
            ..self.schedule_request(create).await?
        };
        let planned = self.api().create_schedule(request).await?;
        if planned.existed {
            lines.push("nothing: a schedule with that label already exists".to_owned());
        }
        for schedule in planned.schedules {
            let kind = schedule.backup_type.to_lowercase();
            lines.push(match schedule.next_run.as_str() {
                "" => format!(
                    "{kind}: '{}', once a full backup exists",
                    schedule.recurrence
                ),
                next => format!("{kind}: '{}', first at {next}", schedule.recurrence),
            });
            if let Some(test) = schedule.restore_test {
                let cron = test.recurrence;
                let next = test.next_run;
                lines.push(format!("restore test: '{cron}', first at {next}"));
            }
        }
        Ok(())
    }
}

/// Describes a layer that would be read.
fn layer_line(layer: &v1::Layer) -> String {
    format!(
        "layer of the chain: {} ending {}, {} rows, {} bytes stored",
        layer.backup_type, layer.end, layer.rows, layer.file_bytes
    )
}

/// Appends a member's check results: the size of the named targets, and the findings that block a
/// backup.
fn describe_member_check(member: &v1::CheckedMember, named: &[String], lines: &mut Vec<String>) {
    if let Some(fault) = &member.fault {
        lines.push(format!(
            "member {} could not be checked: {}",
            member.name, fault.message
        ));
        return;
    }
    let report: serde_json::Value = serde_json::from_str(&member.report).unwrap_or_default();
    let list = |name: &str| report[name].as_array().cloned().unwrap_or_default();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    lines.push(format!("member {}: {}", member.name, text(&report["mode"])));
    for size in list("sizes") {
        let database = text(&size["database"]);
        let is_of_database = |name: &String| name.split('.').next() == Some(database.as_str());
        if !named.is_empty() && !named.iter().any(is_of_database) {
            continue;
        }
        let number = |name: &str| size[name].as_u64().unwrap_or_default();
        let tables = number("tables");
        let bytes = number("bytes");
        lines.push(format!(
            "  database {database}: {tables} tables, {}, in about {} parts",
            ByteCount(bytes),
            tables.max(bytes.div_ceil(PART))
        ));
    }
    for finding in list("findings") {
        if finding["level"] == "blocks" {
            let object = text(&finding["object"]);
            let what = text(&finding["what"]);
            lines.push(format!("  BLOCKS {object}: {what}"));
        }
    }
}
