//! The submission of restores.

mod departed_tables;
mod export;
mod fallback;
mod free_names;
mod from_log;
mod members;
mod names;
mod read_chain;
mod scratch;
mod shortfalls;

use holdfast_format::{Chain, Manifest, RestorePlan};
use holdfast_proto::v1;
use holdfast_types::{
    AsOf, ChainKey, Fault, Globals, JobKind, JobOptions, JobSpec, Locality, PointName, RequestKey,
    RestoreOptions, RestoreSpec, SourceKind, SourceName, SourceRecord, TableName, Target,
    TimeRequest, Timestamp,
};
use std::collections::BTreeSet;

use self::departed_tables::find_departed_tables;
pub(crate) use self::export::export_spec;
use self::fallback::find_fallback;
use self::free_names::free_names;

use self::members::{MemberMapping, check_missing, choose, map_members, read_choices};
use self::names::NewNames;
use self::read_chain::find_chain;
pub(crate) use self::scratch::{ScratchRestore, submit_scratch_restore};
use self::shortfalls::find_shortfalls;
use super::{
    backup::identify, catch_up, earlier_job, execution_locality, job_options, own_key, part_size,
    propose, target::read_target,
};
use crate::access::call;
use crate::changes::resolve_side;
use crate::core::Core;
use crate::location::Collection;
use crate::read_keys::ReadKeys;

/// A parsed restore request.
struct RestoreRequest {
    request: Option<RequestKey>,
    collection: Collection,
    subdir: String,
    target: Target,
    as_of: Option<AsOf>,
    /// The name that was given instead of a time.
    point: Option<PointName>,
    into_source: Option<SourceName>,
    names: NewNames,
    /// The UTC offset in seconds for the time in the new names of tables whose names are taken.
    /// `None` refuses such a restore.
    name_clock: Option<i32>,
    /// Whether to restore the last state that contains the target, if the newest state does not.
    last_state: bool,
    /// Whether the point may lie in the collected log.
    reads_log: bool,
    /// Whether the rows go to the caller, and not into a source.
    is_export: bool,
    options: RestoreOptions,
    job_options: JobOptions,
    members: Vec<MemberMapping>,
    execution_locality: Locality,
    keys: ReadKeys,
}

impl RestoreRequest {
    fn time_request(&self) -> TimeRequest {
        match (self.as_of, &self.point) {
            (_, Some(_)) => TimeRequest::Name,
            (None | Some(AsOf::Latest), None) => TimeRequest::Latest,
            (Some(_), None) => TimeRequest::Time,
        }
    }

    /// Returns whether the user named the chain to read.
    fn names_chain(&self) -> bool {
        !self.subdir.eq_ignore_ascii_case("LATEST")
    }
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn read(
    request: v1::SubmitRestoreRequest,
    collection: Collection,
) -> Result<RestoreRequest, Fault> {
    let point: Option<PointName> = request.as_of.parse().ok();
    let parsed = RestoreRequest {
        request: own_key(&request.request_key)?,
        collection,
        subdir: non_empty(request.subdir).unwrap_or_else(|| "LATEST".to_owned()),
        target: read_target(request.target)?,
        as_of: non_empty(request.as_of)
            .filter(|_| point.is_none())
            .map(|text| text.parse())
            .transpose()?,
        point,
        into_source: non_empty(request.into_source)
            .map(|text| text.parse())
            .transpose()?,
        names: NewNames {
            into_db: non_empty(request.into_db),
            into_schema: non_empty(request.into_schema),
            table: non_empty(request.new_table_name),
            database: non_empty(request.new_db_name),
        },
        name_clock: request.new_name_if_exists.then_some(request.utc_offset),
        last_state: request.last_state,
        reads_log: true,
        is_export: false,
        options: RestoreOptions {
            schema_only: request.schema_only,
            verify_data: request.verify_backup_table_data,
            skip_missing_foreign_keys: request.skip_missing_foreign_keys,
            skip_missing_sequences: request.skip_missing_sequences,
            skip_missing_sequence_owners: request.skip_missing_sequence_owners,
            grants: request.grants.unwrap_or(true),
            owners: request.owners.unwrap_or(true),
            skip_missing_roles: request.skip_missing_roles,
        },
        job_options: job_options(request.options)?,
        members: read_choices(&request.members)?,
        execution_locality: execution_locality(&request.execution_locality)?,
        keys: ReadKeys::parse(request.encryption)?,
    };
    if parsed.job_options.globals == Globals::Only && parsed.target != Target::Source {
        return Err(
            Fault::invalid("cannot use \"globals_only\" with databases or tables")
                .hint("leave one of them out"),
        );
    }
    parsed.names.check(&parsed.target)?;
    check_options(&parsed)?;
    Ok(parsed)
}

/// Checks the options that are valid only in certain combinations.
fn check_options(parsed: &RestoreRequest) -> Result<(), Fault> {
    let options = &parsed.options;
    let is_of_tables = matches!(parsed.target, Target::Tables(_));
    let refused = [
        (
            !parsed.job_options.condition.is_empty() && (!is_of_tables || options.schema_only),
            "cannot use \"where\" without the rows of named tables",
            "name the tables whose rows it selects, and leave out schema_only",
        ),
        (
            !parsed.job_options.first_tables.is_empty()
                && (is_of_tables
                    || options.schema_only
                    || parsed.job_options.globals == Globals::Only),
            "cannot use \"first_tables\" without the rows of whole databases",
            "leave the option out, or restore databases with their rows",
        ),
        (
            options.verify_data && !options.schema_only,
            "cannot use \"verify_backup_table_data\" without \"schema_only\"",
            "a restore that loads the rows verifies them anyway",
        ),
        (
            options.skip_missing_sequences && !is_of_tables,
            "cannot use \"skip_missing_sequences\" with whole databases: all of their sequences are restored",
            "leave the option out, or name tables",
        ),
        (
            options.skip_missing_sequence_owners && !is_of_tables,
            "cannot use \"skip_missing_sequence_owners\" with whole databases: all of their sequences are restored",
            "leave the option out, or name tables",
        ),
        (
            parsed.name_clock.is_some() && !is_of_tables,
            "cannot use \"new_name_if_exists\" with whole databases: it is for tables",
            "leave the option out, or give a database another name with new_db_name",
        ),
    ];
    match refused.into_iter().find(|(is_refused, ..)| *is_refused) {
        Some((_, message, hint)) => Err(Fault::invalid(message).hint(hint)),
        None => Ok(()),
    }
}

/// Checks the options that only some kinds of sources support.
fn check_kind(parsed: &RestoreRequest, kind: SourceKind) -> Result<(), Fault> {
    if parsed.options.schema_only && !kind.descriptor().has_definitions {
        return Err(Fault::unsupported(format!(
                "cannot use \"schema_only\" with a source of kind {kind}: its tables consist only of rows"
            ),
        )
        .hint("verify the backup instead, which reads all of it and writes nothing"));
    }
    parsed.job_options.check(JobKind::Restore, kind)?;
    let given = parsed.options.given();
    if let (Some(option), false) = (given.first(), kind.descriptor().has_definitions) {
        return Err(Fault::unsupported(format!(
                "cannot use \"{option}\" with a source of kind {kind}: it has no foreign keys, sequences or privileges"
            ),
        )
        .hint("leave the option out"));
    }
    parsed.names.check_kind(kind)
}

/// Accepts a restore.
pub(crate) async fn submit_restore(
    core: &Core,
    mut request: v1::SubmitRestoreRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    let key = own_key(&request.request_key)?;
    catch_up(core).await?;
    if let Some(earlier) = earlier_job(core, key.as_ref()) {
        return Ok(earlier);
    }
    let side = Box::pin(resolve_side(core, &mut request)).await?;
    let from = Collection::to_restore(core, &request.from, &request.more_from)?;
    let expected = non_empty(request.expected_name.clone());
    let parsed = read(request, from)?;
    let now = core.env.clock.now();
    let (spec, mut notes) = resolve(core, &parsed, now).await?;
    notes.splice(..0, side);
    if let Some(expected) = expected {
        check_name(&spec, &expected)?;
    }
    let submitted = propose(core, JobSpec::Restore(spec), parsed.request, now).await?;
    Ok(v1::SubmitJobResponse { notes, ..submitted })
}

/// Checks that a restore's only table gets the name that its dry run showed.
fn check_name(spec: &RestoreSpec, expected: &str) -> Result<(), Fault> {
    let name = match &spec.target {
        Target::Tables(tables) if tables.len() == 1 => spec.new_name(&tables[0]).to_string(),
        _ => {
            let message = "\"expected_name\" is a single name: restore exactly one table with it";
            return Err(Fault::invalid(message));
        }
    };
    if name == expected {
        return Ok(());
    }
    let message = format!(
        "the table would now be restored as {}, and the dry run showed {}",
        name.escape_debug(),
        expected.escape_debug()
    );
    Err(Fault::precondition(message).hint("repeat the dry run"))
}

/// Resolves a request to a restore specification without starting a job. Also returns the notes for
/// the requester.
pub(crate) async fn restore_spec(
    core: &Core,
    mut request: v1::SubmitRestoreRequest,
) -> Result<(RestoreSpec, Vec<String>), Fault> {
    catch_up(core).await?;
    let side = Box::pin(resolve_side(core, &mut request)).await?;
    let from = Collection::to_restore(core, &request.from, &request.more_from)?;
    let parsed = read(request, from)?;
    let (spec, mut notes) = resolve(core, &parsed, core.env.clock.now()).await?;
    notes.splice(..0, side);
    notes.extend(spec.job_options.shortfalls.iter().cloned());
    Ok((spec, notes))
}

/// Builds the specification of a restore of a whole chain. It is never submitted, and only defines
/// what to read and through which members.
pub(crate) async fn whole_chain_spec(
    core: &Core,
    request: v1::ShowBackupRequest,
) -> Result<RestoreSpec, Fault> {
    catch_up(core).await?;
    let from = Collection::to_restore(core, &request.collection, &request.more_collections)?;
    let request = v1::SubmitRestoreRequest {
        subdir: request.subdir,
        as_of: request.as_of,
        encryption: request.encryption,
        ..v1::SubmitRestoreRequest::default()
    };
    let mut parsed = read(request, from)?;
    // Only layers have definitions.
    parsed.reads_log = false;
    let now = core.env.clock.now();
    let found = find_chain(core, &parsed, now).await?;
    if let Some(newest) = found.chain.last() {
        parsed.target = newest.manifest.held_target();
    }
    let (plan, _) = found.plan(&parsed)?;
    resolve_in(core, &parsed, &found.chain, plan, found.encryption)
}

/// Resolves a parsed request to a specification and the notes for the requester.
async fn resolve(
    core: &Core,
    parsed: &RestoreRequest,
    now: Timestamp,
) -> Result<(RestoreSpec, Vec<String>), Fault> {
    let found = find_chain(core, parsed, now).await?;
    let (plan, log_point) = found.plan(parsed)?;
    let newest = newest_layer(&found.chain, &plan)?;
    let exclude = parsed.job_options.exclude.read()?;
    check_missing(newest, &parsed.target, &parsed.members, &exclude)?;
    let mut shortfalls = Box::pin(find_shortfalls(core, parsed, &found, plan.at)).await?;
    if log_point.is_none() {
        shortfalls.extend(find_departed_tables(
            core,
            parsed,
            &found.chain,
            &plan,
            newest,
        )?);
    }
    let fallback = find_fallback(core, parsed, &found, (newest, plan.at), log_point.as_ref());
    let fallback = Box::pin(fallback).await?;
    let mut spec = resolve_in(core, parsed, &found.chain, plan, found.encryption)?;
    let mut notes: Vec<String> = found.note.into_iter().collect();
    spec.job_options.log_point = log_point;
    spec.job_options.fallback = fallback;
    spec.job_options.shortfalls = shortfalls;
    if let Some(utc_offset) = parsed.name_clock {
        notes.extend(
            free_names(
                core,
                &mut spec,
                newest,
                &exclude,
                !parsed.members.is_empty(),
                utc_offset,
            )
            .await,
        );
    }
    Ok((spec, notes))
}

fn resolve_in(
    core: &Core,
    parsed: &RestoreRequest,
    chain: &Chain,
    plan: RestorePlan,
    encryption: Option<ChainKey>,
) -> Result<RestoreSpec, Fault> {
    let newest = newest_layer(chain, &plan)?;
    let source = if parsed.is_export {
        export::unconnected_source(core, newest)
    } else {
        let into = parsed.into_source.as_ref().unwrap_or(&newest.source);
        call::check_restore_into(into)?;
        core.replica.read(|ledger| identify(ledger, into))?.1
    };
    let spec = spec_of(parsed, plan, newest, source, part_size(core))?;
    Ok(RestoreSpec {
        encryption,
        access: parsed.collection.access(&core.config.cluster_key),
        ..spec
    })
}

/// Returns the layer that contains the restored instant. It records which members existed then.
fn newest_layer<'a>(chain: &'a Chain, plan: &RestorePlan) -> Result<&'a Manifest, Fault> {
    plan.layers
        .last()
        .and_then(|(path, _)| {
            chain
                .all_layers()
                .find(|layer| layer.manifest.path == *path)
        })
        .map(|layer| &layer.manifest)
        .ok_or_else(|| Fault::internal("a restore plan names no layer"))
}

fn spec_of(
    parsed: &RestoreRequest,
    plan: RestorePlan,
    newest: &Manifest,
    source: SourceRecord,
    part_size: u64,
) -> Result<RestoreSpec, Fault> {
    if source.kind != newest.kind {
        return Err(Fault::invalid(format!(
            "source {} is of kind {}, but the backup comes from a source of kind {}",
            source.name, source.kind, newest.kind
        )));
    }
    check_kind(parsed, source.kind)?;
    let plan = choose(plan, newest, &parsed.target, &parsed.members)?;
    let target = resolved_target(&parsed.target, &plan);
    let renamed = parsed.names.resolve(&target)?;
    Ok(RestoreSpec {
        members: map_members(&plan, newest, &source, &parsed.members)?,
        source: source.name,
        kind: source.kind,
        renamed: renamed.databases,
        tables: renamed.tables,
        options: parsed.options,
        into_existing: matches!(target, Target::Tables(_)),
        target,
        collection: parsed.collection.to_string(),
        access: holdfast_types::CollectionAccess::default(),
        layers: plan.layers,
        as_of: plan.at,
        execution_locality: parsed.execution_locality.clone(),
        part_size,
        encryption: None,
        job_options: parsed.job_options.clone(),
    })
}

/// Expands the wildcards of a target as of the restored instant.
fn resolved_target(target: &Target, plan: &RestorePlan) -> Target {
    match target {
        Target::Source | Target::Databases(_) => target.clone(),
        Target::Tables(_) => {
            let names: BTreeSet<&TableName> = plan
                .members
                .iter()
                .flat_map(|member| &member.relations)
                .map(|relation| &relation.relation.name)
                .collect();
            Target::Tables(names.into_iter().cloned().collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_read_with_its_options() {
        let request = v1::SubmitRestoreRequest {
            from: "memory://c".into(),
            target: Some(v1::Target {
                databases: Vec::new(),
                tables: vec!["a.s.t".into()],
            }),
            into_schema: "x".into(),
            new_table_name: "y".into(),
            schema_only: true,
            members: vec!["m1=a".into()],
            ..v1::SubmitRestoreRequest::default()
        };
        let parsed = read(request.clone(), Collection::plain("memory://c")).expect("legal");
        assert_eq!(parsed.subdir, "LATEST");
        assert!(parsed.options.schema_only && parsed.members.len() == 1);
        assert!(check_kind(&parsed, SourceKind::Postgres).is_ok());
        let fault = check_kind(&parsed, SourceKind::Mvcc).expect_err("not known there");
        assert!(fault.message.contains("schema_only"), "{fault}");
        let plain = || v1::SubmitRestoreRequest {
            from: "memory://c".into(),
            ..v1::SubmitRestoreRequest::default()
        };
        for (request, option) in [
            (
                v1::SubmitRestoreRequest {
                    skip_missing_foreign_keys: true,
                    ..plain()
                },
                "skip_missing_foreign_keys",
            ),
            (
                v1::SubmitRestoreRequest {
                    grants: Some(false),
                    ..plain()
                },
                "grants",
            ),
            (
                v1::SubmitRestoreRequest {
                    owners: Some(false),
                    ..plain()
                },
                "owners",
            ),
        ] {
            let parsed = read(request, Collection::plain("memory://c")).expect("legal");
            assert!(check_kind(&parsed, SourceKind::Postgres).is_ok());
            let fault = check_kind(&parsed, SourceKind::Mvcc).expect_err("not known there");
            assert!(fault.message.contains(option), "{fault}");
        }
        for (change, text) in [
            (
                v1::SubmitRestoreRequest {
                    schema_only: false,
                    verify_backup_table_data: true,
                    ..request.clone()
                },
                "without \"schema_only\"",
            ),
            (
                v1::SubmitRestoreRequest {
                    skip_missing_sequences: true,
                    ..plain()
                },
                "\"skip_missing_sequences\" with whole databases",
            ),
            (
                v1::SubmitRestoreRequest {
                    target: None,
                    ..request.clone()
                },
                "cannot use \"into_schema\"",
            ),
            (
                v1::SubmitRestoreRequest {
                    members: vec!["=".into()],
                    ..request
                },
                "not a legal name",
            ),
        ] {
            let fault = read(change, Collection::plain("memory://c"))
                .err()
                .expect(text);
            assert!(fault.message.contains(text), "{fault}");
        }
    }
}
