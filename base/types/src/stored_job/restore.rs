//! Converts the jobs that read a state to their stored form, and back. Each is stored as the plain restore that it builds
//! on, with entries that mark it as a test, a refresh, an undo, a standby or a promotion.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::mem::{replace, take};

use super::StoredOption as Stored;
use super::StoredRefresh;
use super::{StoredMask, StoredOptions, take_given};
use crate::{
    ChainKey, CollectionAccess, DatabaseName, Digest, Fault, LayerPath, Locality, Options,
    Position, Resolved, RestoreJob, RestoreMember, RestoreOptions, RestoreSpec, RestoreTest,
    SourceKind, SourceName, TableName, Target,
};

/// A [`RestoreSpec`] by itself, as a worker gets it for a check.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum SentRestore {
    Plain(StoredRestore),
    With((StoredRestore, StoredOptions)),
}

/// The fields of a [`RestoreSpec`]. Their order is part of the encoding.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredRestore {
    source: SourceName,
    kind: SourceKind,
    members: Vec<RestoreMember>,
    target: Target,
    collection: String,
    #[serde(default)]
    access: CollectionAccess,
    layers: Vec<(LayerPath, Digest)>,
    as_of: Position,
    renamed: BTreeMap<DatabaseName, DatabaseName>,
    /// Pairs, because text formats allow only texts as keys.
    tables: Vec<(TableName, TableName)>,
    options: StoredSwitches,
    into_existing: bool,
    execution_locality: Locality,
    part_size: u64,
    encryption: Option<ChainKey>,
}

/// The options that are stored among the fields.
#[derive(Serialize, Deserialize)]
struct StoredSwitches {
    schema_only: bool,
    verify_data: bool,
    skip_missing_foreign_keys: bool,
    skip_missing_sequences: bool,
    skip_missing_sequence_owners: bool,
    grants: bool,
    owners: bool,
    skip_missing_roles: bool,
}

impl StoredSwitches {
    fn take_from(own: &mut RestoreOptions) -> Self {
        Self {
            schema_only: take(&mut own.schema_only),
            verify_data: take(&mut own.verify_data),
            skip_missing_foreign_keys: take(&mut own.skip_missing_foreign_keys),
            skip_missing_sequences: take(&mut own.skip_missing_sequences),
            skip_missing_sequence_owners: take(&mut own.skip_missing_sequence_owners),
            grants: replace(&mut own.rights.grants, true),
            owners: replace(&mut own.rights.owners, true),
            skip_missing_roles: take(&mut own.rights.skip_missing_roles),
        }
    }

    fn into_options(self) -> RestoreOptions {
        let mut own = RestoreOptions {
            schema_only: self.schema_only,
            verify_data: self.verify_data,
            skip_missing_foreign_keys: self.skip_missing_foreign_keys,
            skip_missing_sequences: self.skip_missing_sequences,
            skip_missing_sequence_owners: self.skip_missing_sequence_owners,
            ..RestoreOptions::default()
        };
        own.rights.grants = self.grants;
        own.rights.owners = self.owners;
        own.rights.skip_missing_roles = self.skip_missing_roles;
        own
    }
}

impl From<RestoreSpec> for SentRestore {
    fn from(spec: RestoreSpec) -> Self {
        let mut options = spec.options();
        let fields = StoredRestore {
            source: spec.source,
            kind: spec.kind,
            members: spec.members,
            target: spec.target,
            collection: spec.collection,
            access: spec.access,
            layers: spec.layers,
            as_of: spec.as_of,
            renamed: spec.renamed,
            tables: spec.tables.into_iter().collect(),
            into_existing: spec.into_existing,
            execution_locality: spec.execution_locality,
            part_size: spec.part_size,
            encryption: spec.encryption,
            options: StoredSwitches::take_from(&mut options),
        };
        match write(options, spec.resolved, spec.job) {
            list if list.0.is_empty() => Self::Plain(fields),
            list => Self::With((fields, list)),
        }
    }
}

impl TryFrom<SentRestore> for RestoreSpec {
    type Error = Fault;

    fn try_from(sent: SentRestore) -> Result<Self, Fault> {
        let (fields, list) = match sent {
            SentRestore::Plain(fields) => (fields, StoredOptions::default()),
            SentRestore::With(both) => both,
        };
        let (job, resolved) = read(fields.options.into_options(), list)?;
        Ok(Self {
            source: fields.source,
            kind: fields.kind,
            members: fields.members,
            target: fields.target,
            collection: fields.collection,
            access: fields.access,
            layers: fields.layers,
            as_of: fields.as_of,
            renamed: fields.renamed,
            tables: fields.tables.into_iter().collect(),
            into_existing: fields.into_existing,
            execution_locality: fields.execution_locality,
            part_size: fields.part_size,
            encryption: fields.encryption,
            job,
            resolved,
        })
    }
}

fn write(mut own: RestoreOptions, mut resolved: Resolved, job: RestoreJob) -> StoredOptions {
    let secret = resolved.mask_secret;
    let entries = [
        take(&mut own.strict).then_some(Stored::Strict),
        take_given(&mut own.exclude.databases).map(Stored::ExcludeDatabases),
        take_given(&mut own.exclude.schemas).map(Stored::ExcludeSchemas),
        take_given(&mut own.exclude.tables).map(Stored::ExcludeTables),
        take(&mut own.globals_only).then_some(Stored::GlobalsOnly),
        (!replace(&mut own.globals, true)).then_some(Stored::NoGlobals),
        own.give_up_after.take().map(Stored::GiveUpAfter),
        resolved.name_ending.map(Stored::NameEnding),
        resolved.log_point.map(Stored::LogPoint),
        take_given(&mut resolved.shortfalls).map(Stored::Shortfalls),
        resolved.fallback.map(Stored::Fallback),
        take_given(&mut own.condition).map(Stored::Condition),
        take_given(&mut own.first_tables).map(Stored::FirstTables),
        take_given(&mut resolved.later_chains).map(Stored::LaterChains),
        take_given(&mut own.exclude.table_data).map(Stored::ExcludeTableData),
        take(&mut own.replace).then_some(Stored::Replace),
        take_given(&mut resolved.later_tables).map(Stored::LaterTables),
        take_given(&mut own.customer).map(Stored::Customer),
        own.mask
            .take()
            .map(|rules| Stored::Mask(StoredMask { rules, secret })),
        take_given(&mut own.run_sql).map(Stored::RunSql),
        take_given(&mut own.accept).map(Stored::Accept),
        resolved.old_server.map(Stored::OldServer),
    ];
    let marks = match job {
        RestoreJob::Restore(_) => Vec::new(),
        RestoreJob::Test { test, .. } => vec![
            Some(Stored::Scratch(test.scratch)),
            test.sample.map(Stored::Sample),
            test.is_private.then_some(Stored::PrivateServer),
        ],
        // Its mask and its SQL are among the entries.
        RestoreJob::Refresh { database, .. } => vec![Some(Stored::Refresh(StoredRefresh {
            database,
            ..StoredRefresh::default()
        }))],
        RestoreJob::Undo { undo, .. } => vec![Some(Stored::Undo(undo))],
        RestoreJob::Standby { standby, .. } => vec![Some(Stored::Standby(Box::new(standby)))],
        RestoreJob::Promotion { promotion, .. } => vec![Some(Stored::Promotion(promotion))],
    };
    StoredOptions::join(marks.into_iter().chain(entries), &own)
}

fn read(mut own: RestoreOptions, list: StoredOptions) -> Result<(RestoreJob, Resolved), Fault> {
    let mut resolved = Resolved::default();
    let mut mark = None;
    let mut sample = None;
    let mut is_private = false;
    for entry in list.0 {
        match entry {
            Stored::Strict => own.strict = true,
            Stored::ExcludeDatabases(patterns) => own.exclude.databases = patterns,
            Stored::ExcludeSchemas(patterns) => own.exclude.schemas = patterns,
            Stored::ExcludeTables(patterns) => own.exclude.tables = patterns,
            Stored::ExcludeTableData(patterns) => own.exclude.table_data = patterns,
            Stored::GlobalsOnly => own.globals_only = true,
            Stored::NoGlobals => own.globals = false,
            Stored::GiveUpAfter(limit) => own.give_up_after = Some(limit),
            Stored::Condition(condition) => own.condition = condition,
            Stored::FirstTables(patterns) => own.first_tables = patterns,
            Stored::Replace => own.replace = true,
            Stored::Customer(customer) => own.customer = customer,
            Stored::RunSql(sql) => own.run_sql = sql,
            Stored::Accept(names) => own.accept = names,
            Stored::Named(name, values) => own.set(&name, &values)?,
            Stored::Mask(mask) => {
                own.mask = Some(mask.rules);
                resolved.mask_secret = mask.secret;
            }
            Stored::NameEnding(ending) => resolved.name_ending = Some(ending),
            Stored::LogPoint(point) => resolved.log_point = Some(point),
            Stored::Shortfalls(shortfalls) => resolved.shortfalls = shortfalls,
            Stored::Fallback(fallback) => resolved.fallback = Some(fallback),
            Stored::LaterChains(chains) => resolved.later_chains = chains,
            Stored::LaterTables(tables) => resolved.later_tables = tables,
            Stored::OldServer(server) => resolved.old_server = Some(server),
            Stored::Sample(own) => sample = Some(own),
            Stored::PrivateServer => is_private = true,
            Stored::Scratch(_)
            | Stored::Refresh(_)
            | Stored::Undo(_)
            | Stored::Standby(_)
            | Stored::Promotion(_) => {
                mark = Some(entry);
            }
            // These are no options of a restore.
            _ => {}
        }
    }
    let job = match mark {
        Some(Stored::Scratch(scratch)) => RestoreJob::Test {
            test: RestoreTest {
                scratch,
                sample,
                is_private,
            },
            give_up_after: own.give_up_after,
        },
        Some(Stored::Refresh(refresh)) => RestoreJob::Refresh {
            database: refresh.database,
            options: Box::new(own),
        },
        Some(Stored::Undo(undo)) => RestoreJob::Undo {
            undo,
            accept: own.accept,
        },
        Some(Stored::Standby(standby)) => RestoreJob::Standby {
            standby: *standby,
            rights: own.rights,
        },
        Some(Stored::Promotion(promotion)) => RestoreJob::Promotion {
            promotion,
            rights: own.rights,
            accept: own.accept,
        },
        _ => RestoreJob::Restore(Box::new(own)),
    };
    Ok((job, resolved))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::tests::list_samples;

    #[test]
    fn every_option_is_stored() {
        for (_, options) in list_samples::<RestoreOptions>() {
            let job = RestoreJob::Restore(Box::new(options.clone()));
            let mut rest = options;
            let switches = StoredSwitches::take_from(&mut rest);
            let list = write(rest, Resolved::default(), job.clone());
            assert_eq!(
                read(switches.into_options(), list),
                Ok((job, Resolved::default()))
            );
        }
    }
}
