//! BACKUP, RESTORE, VERIFY and COMPACT.

use holdfast_client::v1::submit_backup_request::Layer;
use holdfast_client::{Verification, v1};
use holdfast_types::{AsOf, BackupOptions, ErrorCode, Fault, Locality, RestoreOptions};

use super::columns::columns_of_job;
use super::session::TransactionBlock;
use super::targets::{Naming, new_table_name, wire_target};
use super::{Execution, StatementResult};
use crate::error::{SqlError, state};
use crate::rows::{Rows, Value};
use crate::syntax::ast::{Backup, Compact, IntoClause, Restore, Targets, Verify};
use crate::syntax::options::Options;
use crate::times::as_of_text;

impl Execution<'_> {
    pub(super) async fn backup(&self, backup: &Backup) -> Result<StatementResult, SqlError> {
        let is_detached = self.detached("BACKUP", &backup.options).await?;
        let request = self.backup_request(backup).await?;
        if request.revision_history && backup.into == IntoClause::Full {
            self.notice(
                "a full backup contains only the state at its end, even with revision_history",
                Some("only incrementals taken WITH revision_history contain history"),
            )
            .await;
        }
        self.send_as_of_notice(&request.as_of).await;
        let submitted = self.api().submit_backup(request).await?;
        self.finish("BACKUP", submitted, is_detached).await
    }

    /// Sends a notice with the time and its UTC offset, because the statement may not have
    /// specified one.
    async fn send_as_of_notice(&self, as_of: &str) {
        if let Ok(AsOf::Time(time)) = as_of.parse() {
            let shown = self.session.zone().show(time);
            self.notice(format!("as of {shown}"), None).await;
        }
    }

    pub(super) async fn backup_request(
        &self,
        backup: &Backup,
    ) -> Result<v1::SubmitBackupRequest, SqlError> {
        let options = &backup.options;
        self.refuse_options(
            options,
            &[("accept", "only a schedule of backups accepts a shortfall")],
        )?;
        self.refuse_options(
            options,
            &[("accept", "only a schedule has shortfalls to accept")],
        )?;
        check_single_encryption(options)?;
        // Two options request what always happens. A locality's data goes only to its own store
        // (`strict storage locality`), and the metrics cover every schedule's backups
        // (`updates_cluster_monitoring_metrics`).
        let source = self.source_to_read(backup.source.as_deref()).await?;
        let naming = Naming::of_kind(&source.kind);
        let (into, more_into) = self.stores(&backup.collection)?;
        Ok(v1::SubmitBackupRequest {
            request_key: String::new(),
            target: Some(self.target(&backup.targets, naming)?),
            source: source.name,
            into,
            more_into,
            layer: Some(match &backup.into {
                IntoClause::Full => Layer::Full(true),
                IntoClause::Latest => Layer::AppendToLatest(true),
                IntoClause::Subdir(subdir) => match self.text(subdir)? {
                    text if text.eq_ignore_ascii_case("latest") => Layer::AppendToLatest(true),
                    text => Layer::AppendTo(text),
                },
            }),
            as_of: self.as_of(backup.as_of.as_ref())?,
            revision_history: self
                .option_bool(options, "revision_history")?
                .unwrap_or(false),
            execution_locality: self.execution_locality(options)?,
            start_chain: self.option_bool(options, "start_chain")?,
            encryption: self.encryption(options)?,
            options: self.job_options::<BackupOptions>(options)?,
        })
    }

    pub(super) async fn restore(&self, restore: &Restore) -> Result<StatementResult, SqlError> {
        let is_detached = self.detached("RESTORE", &restore.options).await?;
        let request = self.restore_request(restore).await?;
        if is_detached {
            self.precheck_restore(request.clone()).await?;
        }
        self.send_as_of_notice(&request.as_of).await;
        let submitted = self.api().submit_restore(request).await?;
        self.finish("RESTORE", submitted, is_detached).await
    }

    /// Checks a detached restore for blocking findings before submitting it, because the user will
    /// not see the job fail.
    async fn precheck_restore(&self, request: v1::SubmitRestoreRequest) -> Result<(), SqlError> {
        let answer = match self.api().check_restore(request).await {
            Ok(answer) => answer,
            // The check is unsupported, or no worker can run it now. The job will wait for one.
            Err(fault) if fault.code == ErrorCode::Unsupported || fault.is_retryable() => {
                return Ok(());
            }
            Err(fault) => return Err(fault.into()),
        };
        let mut refused = Vec::new();
        for member in answer.members {
            let report: serde_json::Value =
                serde_json::from_str(&member.report).unwrap_or_default();
            let findings = report["findings"].as_array().into_iter().flatten();
            refused.extend(
                findings
                    .filter(|finding| finding["level"] == "blocks")
                    .cloned(),
            );
        }
        let Some(first) = refused.first() else {
            return Ok(());
        };
        let text = |name: &str| first[name].as_str().unwrap_or_default();
        let more = match refused.len() {
            1 => String::new(),
            count => format!(", and {} more objects", count - 1),
        };
        let message = format!("{}: {}{more}", text("object"), text("what"));
        let fault = Fault::precondition(message);
        Err(match text("remedy") {
            "" => fault,
            remedy => fault.hint(remedy),
        }
        .into())
    }

    pub(super) async fn restore_request(
        &self,
        restore: &Restore,
    ) -> Result<v1::SubmitRestoreRequest, SqlError> {
        let options = &restore.options;
        check_restore_options(restore)?;
        self.refuse_options(
            options,
            &[(
                "skip_missing_udfs",
                "functions are restored with the tables that need them; if one cannot be restored, create it first",
            )],
        )?;
        // `skip_missing_views` and `skip_localities_check` request what always happens. Views are
        // never restored with individual tables, and localities are never compared.
        refuse_meaningless(options)?;
        let (from, more_from) = self.stores(&restore.collection)?;
        let subdir = self.text(&restore.subdir)?;
        let source = self.source_to_write(restore.source.as_deref()).await?;
        let naming = match &source {
            Some(source) => Naming::of_kind(&source.kind),
            None => {
                self.naming_of_chain(v1::ShowBackupRequest {
                    collection: from.clone(),
                    more_collections: more_from.clone(),
                    subdir: subdir.clone(),
                    check_files: false,
                    encryption: self.encryption(options)?,
                    list_files: false,
                    as_of: String::new(),
                    log_windows: false,
                    retention: false,
                })
                .await?
            }
        };
        let text = |name: &str| {
            self.option_text(options, name)
                .map(Option::unwrap_or_default)
        };
        let as_of = self.restore_point(restore.as_of.as_ref())?;
        let zone = self.session.zone();
        let now = self.executor.env.clock.now();
        let members = text("members")?;
        let members = members.split(',').map(str::trim);
        Ok(v1::SubmitRestoreRequest {
            request_key: String::new(),
            target: Some(self.target(&restore.targets, naming)?),
            from,
            more_from,
            encryption: self.encryption(options)?,
            subdir,
            utc_offset: zone.utc_offset(as_of.parse().ok(), now),
            as_of,
            into_source: source.map(|source| source.name).unwrap_or_default(),
            into_db: text("into_db")?,
            new_db_name: text("new_db_name")?,
            execution_locality: self.execution_locality(options)?,
            into_schema: text("into_schema")?,
            new_table_name: new_table_name(&restore.targets)?,
            members: members
                .filter(|member| !member.is_empty())
                .map(str::to_owned)
                .collect(),
            options: self.job_options::<RestoreOptions>(options)?,
            new_name_if_exists: options.has("new_name_if_exists"),
            ..v1::SubmitRestoreRequest::default()
        })
    }

    pub(super) async fn verify(&self, verify: &Verify) -> Result<StatementResult, SqlError> {
        let is_detached = self.detached("VERIFY BACKUP", &verify.options).await?;
        let (from, more_from) = self.stores(&verify.collection)?;
        let subdir = verify.subdir.as_ref().map(|subdir| self.text(subdir));
        let request = v1::SubmitVerifyRequest {
            request_key: String::new(),
            from,
            more_from,
            encryption: self.encryption(&verify.options)?,
            subdir: subdir.transpose()?.unwrap_or_default(),
            layer_end: self.layer_end(verify)?.unwrap_or_default(),
            execution_locality: self.execution_locality(&verify.options)?,
            check_files: verify.options.has("check_files"),
        };
        let mut verification = Verification::plan(self.api(), request).await?;
        let mut rows = Rows::new(columns_of_job(is_detached));
        while let Some(submitted) = verification.submit_next(self.api()).await {
            match self.read_job_row(submitted, is_detached).await {
                Ok(row) => rows.push(row),
                Err(_) if verification.has_expired(self.api()).await => {}
                Err(error) => return Err(error),
            }
        }
        verification.finish()?;
        let tag = "VERIFY BACKUP";
        Ok(StatementResult::Rows { tag, rows })
    }

    /// Returns the end of the named layer. Any time format is accepted, because SHOW BACKUP prints
    /// PostgreSQL's.
    pub(super) fn layer_end(&self, verify: &Verify) -> Result<Option<String>, SqlError> {
        let layer = verify.layer.as_ref();
        let layer =
            layer.map(|layer| as_of_text("LAYER", &self.text(layer)?, &self.eval_context()));
        layer.transpose()
    }

    pub(super) async fn compact(&self, compact: &Compact) -> Result<StatementResult, SqlError> {
        let is_detached = self.detached("COMPACT BACKUP", &compact.options).await?;
        let (into, more_into) = self.stores(&compact.collection)?;
        let request = v1::SubmitBackupRequest {
            into,
            more_into,
            layer: Some(Layer::Compact(self.text(&compact.subdir)?)),
            encryption: self.encryption(&compact.options)?,
            execution_locality: self.execution_locality(&compact.options)?,
            ..v1::SubmitBackupRequest::default()
        };
        let submitted = self.api().submit_backup(request).await?;
        self.finish("COMPACT BACKUP", submitted, is_detached).await
    }

    /// Returns whether the job runs detached. Waiting is rejected inside a transaction block,
    /// because it would wait for work that COMMIT has yet to confirm.
    pub(super) async fn detached(&self, what: &str, options: &Options) -> Result<bool, SqlError> {
        let is_detached = options.has("detached");
        if self.session.transaction == TransactionBlock::Idle {
            return Ok(is_detached);
        }
        if !is_detached {
            return Err(SqlError::new(
                state::ACTIVE_TRANSACTION,
                format!("{what} cannot wait for its job inside a transaction block"),
            )
            .hint("leave BEGIN out (drivers: turn autocommit on), or add WITH detached"));
        }
        self.notice(
            format!("the job of {what} starts at once"),
            Some("ROLLBACK does not undo it: use CANCEL JOB"),
        )
        .await;
        Ok(true)
    }

    pub(super) fn execution_locality(&self, options: &Options) -> Result<String, SqlError> {
        let text = self
            .option_text(options, "execution locality")?
            .unwrap_or_default();
        match text.parse::<Locality>() {
            Ok(_) => Ok(text),
            Err(error) => Err(SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!("option execution locality: {error}"),
            )),
        }
    }

    pub(super) async fn finish(
        &self,
        tag: &'static str,
        submitted: v1::SubmitJobResponse,
        is_detached: bool,
    ) -> Result<StatementResult, SqlError> {
        let mut rows = Rows::new(columns_of_job(is_detached));
        rows.push(self.read_job_row(submitted, is_detached).await?);
        Ok(StatementResult::Rows { tag, rows })
    }

    /// Returns the row that reports a job. Waits for the job, unless it is detached.
    async fn read_job_row(
        &self,
        submitted: v1::SubmitJobResponse,
        is_detached: bool,
    ) -> Result<Vec<Value>, SqlError> {
        for note in submitted.notes {
            self.notice(note, None).await;
        }
        let id = Value::count(submitted.job);
        if is_detached {
            return Ok(vec![id]);
        }
        let job = self.wait_for(submitted.job).await?;
        Ok(vec![
            id,
            Value::Text(job.state),
            Value::Float(1.0),
            Value::count(job.rows),
        ])
    }

    /// Returns the target. Unqualified table names resolve to the current database.
    pub(super) fn target(&self, targets: &Targets, naming: Naming) -> Result<v1::Target, SqlError> {
        wire_target(targets, naming, &self.session.database)
    }

    /// Returns the named source, or else the session's, or else the only one.
    pub(super) async fn source_to_read(&self, named: Option<&str>) -> Result<v1::Source, SqlError> {
        let mut sources = self.api().list_sources().await?.sources;
        if let Some(name) = named {
            return find_source(sources, name);
        }
        let database = self.session.database.as_str();
        let known = sources.iter().map(|source| source.name.as_str());
        if let Some(place) = self.session.source_among(known) {
            return Ok(sources.swap_remove(place));
        }
        let names: Vec<String> = sources.iter().map(|source| source.name.clone()).collect();
        match (sources.pop(), sources.is_empty()) {
            (Some(only), true) => {
                let message = format!("using source {}, the only registered source", only.name);
                self.notice(message, None).await;
                Ok(only)
            }
            (None, _) => Err(SqlError::new(
                state::UNDEFINED_OBJECT,
                "there is no source to back up",
            )
            .hint("register one with CREATE SOURCE")),
            (Some(_), false) => Err(SqlError::new(
                state::UNDEFINED_OBJECT,
                format!("the statement names no source, and this session's database \"{database}\" is not a source"),
            )
            .hint(format!(
                "write OF SOURCE with one of {}, or use the source's name as the database when you connect",
                names.join(", ")
            ))),
        }
    }

    /// Returns the named source, or else the session's. `None` means the source that was backed up.
    async fn source_to_write(&self, named: Option<&str>) -> Result<Option<v1::Source>, SqlError> {
        let sources = self.api().list_sources().await?.sources;
        match named {
            Some(name) => find_source(sources, name).map(Some),
            None => {
                let known = sources.iter().map(|source| source.name.as_str());
                let place = self.session.source_among(known);
                Ok(place.and_then(|place| sources.into_iter().nth(place)))
            }
        }
    }

    /// Returns the table naming scheme of a chain's source. If the source is no longer registered,
    /// the restore itself rejects it.
    async fn naming_of_chain(&self, request: v1::ShowBackupRequest) -> Result<Naming, SqlError> {
        let shown = self.api().show_backup(request).await?;
        let name = shown.layers.into_iter().next().map(|layer| layer.source);
        let sources = self.api().list_sources().await?.sources;
        let source = sources
            .into_iter()
            .find(|source| Some(&source.name) == name.as_ref());
        Ok(Naming::of_kind(
            source.as_ref().map_or("", |source| source.kind.as_str()),
        ))
    }
}

pub(super) fn find_source(sources: Vec<v1::Source>, name: &str) -> Result<v1::Source, SqlError> {
    let names: Vec<String> = sources.iter().map(|source| source.name.clone()).collect();
    let found = sources.into_iter().find(|source| source.name == name);
    found.ok_or_else(|| {
        let error = SqlError::new(
            state::UNDEFINED_OBJECT,
            format!("there is no source named {name}"),
        );
        match names.as_slice() {
            [] => error.hint("register it with CREATE SOURCE"),
            names => error.hint(format!("the sources are {}", names.join(", "))),
        }
    })
}

/// Rejects options for features that Holdfast does not have.
fn refuse_meaningless(options: &Options) -> Result<(), SqlError> {
    let refused = [
        ("remove_regions", "databases have no regions"),
        (
            "unsafe_restore_incompatible_version",
            "this release reads every format version up to its own, and cannot read a newer one",
        ),
    ];
    match refused.iter().find(|(name, _)| options.has(name)) {
        Some((name, why)) => {
            Err(SqlError::meaningless(format!("option {name}: {why}")).hint("leave the option out"))
        }
        None => Ok(()),
    }
}

/// Rejects conflicting options before a job is created.
fn check_restore_options(restore: &Restore) -> Result<(), SqlError> {
    let options = &restore.options;
    let refuse = |what: &str| Err(SqlError::new(state::INVALID_PARAMETER_VALUE, what));
    let is_of_tables = matches!(restore.targets, Targets::Tables(_));
    if options.has("into_db") && !is_of_tables {
        return refuse("\"into_db\" is only for tables: RESTORE TABLE puts tables into a database");
    }
    let databases = match &restore.targets {
        Targets::Databases(names) => names.len(),
        _ => 0,
    };
    if options.has("new_db_name") && databases != 1 {
        return refuse("\"new_db_name\" renames one database: write RESTORE DATABASE name");
    }
    if options.has("verify_backup_table_data") && !options.has("schema_only") {
        return refuse("verify_backup_table_data restores no rows: add schema_only");
    }
    check_single_encryption(options)
}

/// Checks that a passphrase and KMS keys are not both given.
pub(super) fn check_single_encryption(options: &Options) -> Result<(), SqlError> {
    if options.has("kms") && options.has("encryption_passphrase") {
        return Err(SqlError::new(
            state::INVALID_PARAMETER_VALUE,
            "encryption_passphrase and kms cannot be used together: give one of them",
        ));
    }
    Ok(())
}
