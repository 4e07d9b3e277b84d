//! Converts backups and schedules to their stored form, and back.

use std::mem::{replace, take};

use super::StoredOption as Stored;
use super::{StoredOptions, StoredRefresh, take_given};
use crate::comparison::NextFull;
use crate::error::Fault;
use crate::options::{BackupOptions, Options};
use crate::spec::BackupSpec;

/// Moves all out of a specification that is stored in the list.
pub(super) fn split(mut spec: BackupSpec) -> (BackupSpec, StoredOptions) {
    let list = write(
        take(&mut spec.options),
        spec.uses_log,
        spec.next_full.take(),
    );
    (spec, list)
}

pub(super) fn join(mut spec: BackupSpec, list: StoredOptions) -> Result<BackupSpec, Fault> {
    for entry in &list.0 {
        match entry {
            Stored::UsesLog => spec.uses_log = true,
            Stored::NextFull(full) => spec.next_full = Some(full.clone()),
            _ => {}
        }
    }
    spec.options = list.try_into()?;
    Ok(spec)
}

fn write(
    mut own: BackupOptions,
    uses_log: bool,
    next_full: Option<Box<NextFull>>,
) -> StoredOptions {
    let mut refresh = StoredRefresh {
        database: take(&mut own.refresh.database),
        mask: take(&mut own.refresh.mask),
        sql: take(&mut own.refresh.sql),
    };
    let entries = [
        take(&mut own.strict).then_some(Stored::Strict),
        take_given(&mut own.exclude.databases).map(Stored::ExcludeDatabases),
        take_given(&mut own.exclude.schemas).map(Stored::ExcludeSchemas),
        take_given(&mut own.exclude.tables).map(Stored::ExcludeTables),
        (!replace(&mut own.globals, true)).then_some(Stored::NoGlobals),
        own.give_up_after.take().map(Stored::GiveUpAfter),
        take_given(&mut own.description).map(Stored::Description),
        own.recovery_point.take().map(Stored::RecoveryPoint),
        uses_log.then_some(Stored::UsesLog),
        own.point_budget.take().map(Stored::PointBudget),
        take(&mut own.publication).then_some(Stored::Publication),
        own.alert_rows.take().map(Stored::AlertRows),
        take(&mut own.compare).then_some(Stored::Compare),
        next_full.map(Stored::NextFull),
        take(&mut own.compact).then_some(Stored::Compact),
        take(&mut own.no_chain).then_some(Stored::NoChain),
        take_given(&mut own.exclude.table_data).map(Stored::ExcludeTableData),
        take(&mut own.split_tables).then_some(Stored::SplitTables),
        own.prove_limit_mib.take().map(Stored::ProveLimitMib),
        take_given(&mut refresh).map(Stored::Refresh),
    ];
    StoredOptions::join(entries, &own)
}

impl From<BackupOptions> for StoredOptions {
    fn from(options: BackupOptions) -> Self {
        write(options, false, None)
    }
}

impl TryFrom<StoredOptions> for BackupOptions {
    type Error = Fault;

    fn try_from(list: StoredOptions) -> Result<Self, Fault> {
        let mut own = Self::default();
        for entry in list.0 {
            match entry {
                Stored::Strict => own.strict = true,
                Stored::ExcludeDatabases(patterns) => own.exclude.databases = patterns,
                Stored::ExcludeSchemas(patterns) => own.exclude.schemas = patterns,
                Stored::ExcludeTables(patterns) => own.exclude.tables = patterns,
                Stored::ExcludeTableData(patterns) => own.exclude.table_data = patterns,
                Stored::NoGlobals => own.globals = false,
                Stored::GiveUpAfter(limit) => own.give_up_after = Some(limit),
                Stored::Description(text) => own.description = text,
                Stored::RecoveryPoint(limit) => own.recovery_point = Some(limit),
                Stored::PointBudget(share) => own.point_budget = Some(share),
                Stored::Publication => own.publication = true,
                Stored::AlertRows(rule) => own.alert_rows = Some(rule),
                Stored::Compare => own.compare = true,
                Stored::Compact => own.compact = true,
                Stored::NoChain => own.no_chain = true,
                Stored::SplitTables => own.split_tables = true,
                Stored::ProveLimitMib(limit) => own.prove_limit_mib = Some(limit),
                Stored::Refresh(refresh) => {
                    own.refresh.database = refresh.database;
                    own.refresh.mask = refresh.mask;
                    own.refresh.sql = refresh.sql;
                }
                Stored::Named(name, values) => own.set(&name, &values)?,
                // These are no options of a backup.
                _ => {}
            }
        }
        Ok(own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::tests::list_samples;

    #[test]
    fn every_option_is_stored() {
        for (_, options) in list_samples::<BackupOptions>() {
            assert_eq!(StoredOptions::from(options.clone()).try_into(), Ok(options));
        }
    }

    #[test]
    fn an_option_without_a_variant_is_stored_by_its_name_and_never_ignored() {
        let options = BackupOptions {
            compare: true,
            ..BackupOptions::default()
        };
        let list = StoredOptions::join([], &options);
        assert!(list.is_new() && !options.is_new());
        assert_eq!(list.try_into(), Ok(options));
        let unknown = StoredOptions(vec![Stored::Named("colour".to_owned(), Vec::new())]);
        assert!(BackupOptions::try_from(unknown).is_err());
    }
}
