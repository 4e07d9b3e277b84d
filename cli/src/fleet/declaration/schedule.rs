//! Declares a schedule: what `protect` would create, with the entry's settings in place of its defaults.

use holdfast_client::setup::Protection;
use holdfast_client::v1;
use holdfast_types::{Fault, Refresh};
use toml::Value;

use super::{Declaration, read_store_uri, require};
use crate::fleet::declared_schedule::{DeclaredSchedule, list_default_databases};
use crate::fleet::entries::{CopyEntry, List, RefreshEntry, ScheduleEntry};
use crate::fleet::secrets::{SecretForm, SecretReader, refuse_secret_parameters};
use crate::text_file::{read_document, read_mask};

impl Declaration {
    pub(super) async fn declare_schedule(
        &self,
        label: &str,
        entry: ScheduleEntry,
        secrets: &mut SecretReader<'_>,
    ) -> Result<DeclaredSchedule, Fault> {
        let protection = Protection {
            accept: entry.accept.clone().unwrap_or_default(),
            ..self.choose_protection(&entry)?
        };
        let encryption = read_keys(&entry, secrets).await?;
        let (into, more_into) = self.read_collection(entry.into, "into")?;
        let usual = protection.request(&into);
        let mut options = usual.options.clone().unwrap_or_default();
        for (name, value) in entry.options.unwrap_or_default() {
            let values = list_option_values(value);
            options.given.push(v1::JobOption { name, values });
        }
        if let Some(refresh) = entry.refresh {
            options.given.extend(read_refresh(refresh, secrets)?);
        }
        let request = v1::CreateScheduleRequest {
            label: label.to_owned(),
            target: Some(v1::Target {
                databases: protection.databases.clone(),
                tables: List::into_items(entry.tables),
            }),
            more_into,
            encryption,
            recurring: entry.recurring.unwrap_or(usual.recurring),
            full_backup: entry.full_backup.unwrap_or(usual.full_backup),
            time_zone: entry.time_zone.unwrap_or_default(),
            keep_fulls: entry.keep_fulls,
            keep_calendar: v1::Calendar {
                daily: entry.keep_daily,
                weekly: entry.keep_weekly,
                monthly: entry.keep_monthly,
                yearly: entry.keep_yearly,
                shed: entry.shed,
            }
            .given(),
            revision_history: entry.revision_history.unwrap_or_default(),
            execution_locality: entry.execution_locality.unwrap_or_default(),
            on_execution_failure: entry.on_execution_failure.unwrap_or_default(),
            on_previous_running: entry.on_previous_running.unwrap_or_default(),
            ignore_existing_backups: entry.ignore_existing_backups.unwrap_or_default(),
            copy: entry.copy.map(|copy| self.declare_copy(copy)).transpose()?,
            options: Some(options),
            ..usual
        };
        Ok(DeclaredSchedule {
            request,
            protection,
        })
    }

    fn choose_protection(&self, entry: &ScheduleEntry) -> Result<Protection, Fault> {
        let server = self.find_server(require(entry.server.as_ref(), "server")?)?;
        let mut protection = Protection::of(&server.name);
        protection.databases = match (&entry.databases, &entry.tables) {
            (None, None) => list_default_databases(&server.members),
            (databases, _) => List::into_items(databases.clone()),
        };
        match entry.recovery_point.as_deref() {
            None => {}
            Some("none") => protection.recovery_point = None,
            Some(time) => protection.recovery_point = Some(time.to_owned()),
        }
        if let Some(age) = &entry.keep {
            protection.set_keep(age);
        }
        match entry.prove.as_deref() {
            None => {}
            Some("never") => protection.restore_test = None,
            Some(cadence) => protection.restore_test = Some(cadence.to_owned()),
        }
        if protection.restore_test.is_some() && entry.prove_into.is_some() {
            protection.restore_test_into = Some(self.check_server(entry.prove_into.clone())?);
        }
        Ok(protection)
    }

    /// Returns the default store, and those of localities.
    fn read_collection(
        &self,
        stores: Option<List<String>>,
        setting: &str,
    ) -> Result<(String, Vec<String>), Fault> {
        let mut uris = Vec::new();
        for store in List::into_items(stores) {
            refuse_secret_parameters(&store)?;
            self.resolve_store(&store)?;
            uris.push(read_store_uri(&store)?);
        }
        let mut uris = uris.into_iter();
        Ok((require(uris.next(), setting)?, uris.collect()))
    }

    fn declare_copy(&self, entry: CopyEntry) -> Result<v1::CopyOptions, Fault> {
        let (to, more_to) = self.read_collection(entry.to, "copy.to")?;
        Ok(v1::CopyOptions {
            to: Some(to),
            more_to,
            keep: entry.keep,
            keep_fulls: entry.keep_fulls,
            keep_calendar: v1::Calendar {
                daily: entry.keep_daily,
                weekly: entry.keep_weekly,
                monthly: entry.keep_monthly,
                yearly: entry.keep_yearly,
                shed: entry.shed,
            }
            .given(),
            merge_localities: Some(entry.merge_localities.unwrap_or_default()),
            tested: Some(entry.tested.unwrap_or_default()),
        })
    }
}

/// Reads the files of a refresh into its options.
fn read_refresh(
    entry: RefreshEntry,
    files: &SecretReader<'_>,
) -> Result<Vec<v1::JobOption>, Fault> {
    let mask = files.locate(&require(entry.mask, "refresh.mask")?);
    let sql = entry.sql.map(|sql| read_document(&files.locate(&sql)));
    let refresh = Refresh {
        database: require(entry.database, "refresh.database")?,
        into: entry.into.unwrap_or_default(),
        recurring: entry.recurring.unwrap_or_default(),
        mask: read_mask(&mask)?,
        sql: sql.transpose()?.unwrap_or_default(),
        customer: List::into_items(entry.r#for),
        links: List::into_items(entry.link),
        accept: List::into_items(entry.accept),
        table_data: List::into_items(entry.exclude_table_data),
        same_masks: entry.same_masks.unwrap_or_default(),
    };
    Ok(v1::JobOptions::of(&refresh).unwrap_or_default().given)
}

fn list_option_values(value: Value) -> Vec<String> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.into_iter().flat_map(list_option_values).collect(),
        other => vec![other.to_string()],
    }
}

async fn read_keys(
    entry: &ScheduleEntry,
    secrets: &mut SecretReader<'_>,
) -> Result<Option<v1::EncryptionKeys>, Fault> {
    if entry.encrypted == Some(false) {
        return Ok(None);
    }
    let mut keys = v1::EncryptionKeys {
        passphrase: secrets
            .read(entry.passphrase.as_ref(), SecretForm::Passphrase)
            .await?,
        ..v1::EncryptionKeys::default()
    };
    for uri in List::into_items(entry.kms.clone()) {
        keys.kms.push(secrets.read_text(&uri).await?);
    }
    if keys.passphrase.is_empty() && keys.kms.is_empty() {
        return Err(Fault::invalid("the backups have no key")
            .hint(r#"add passphrase = { file = "PATH" }, or kms, or encrypted = false"#));
    }
    Ok(Some(keys))
}
