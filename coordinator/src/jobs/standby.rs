//! The jobs that keep and promote standbys. Both are restores of one database.
//!
//! Each job follows one chain. The [`clock`] starts the job for the next chain.

pub(crate) mod clock;
pub(crate) mod cutover;
mod handover;
pub(crate) mod handover_watch;

use holdfast_ledger::{Job, Ledger};
use holdfast_proto::v1;
use holdfast_types::standby::{OLD_OPEN, Promotion, Standby};
use holdfast_types::{
    AsOf, ErrorCode, Fault, JobSpec, Millis, Options, RestoreJob, RestoreOptions, RestoreSpec,
    Rights, Target, Timestamp, parse_interval,
};
use prost::Message;
use std::collections::BTreeSet;
use zeroize::Zeroizing;

use self::handover::find_old_server;
use super::restore::{StateUse, restore_spec};
use crate::access::call;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::location::Collection;
use crate::submit::{catch_up, earlier_job, own_key, propose};

const DAY: u64 = 24 * 3_600_000;
const MAX_DELAY: Millis = Millis(7 * DAY);

const LATEST: &str = "latest";

/// A job that keeps a standby.
#[derive(Clone, Copy)]
pub(crate) struct StandbyJob<'a> {
    job: &'a Job,
    pub(crate) spec: &'a RestoreSpec,
    pub(crate) options: &'a Standby,
    pub(crate) rights: Rights,
}

impl<'a> StandbyJob<'a> {
    pub(crate) fn of(job: &'a Job) -> Option<Self> {
        let JobSpec::Restore(spec) = job.spec().as_ref() else {
            return None;
        };
        let RestoreJob::Standby { standby, rights } = &spec.job else {
            return None;
        };
        Some(Self {
            job,
            spec,
            options: standby,
            rights: *rights,
        })
    }

    fn list_unfinished(ledger: &'a Ledger) -> impl Iterator<Item = Self> {
        ledger
            .open_jobs()
            .filter(|job| !job.state().is_terminal())
            .filter_map(Self::of)
    }

    pub(crate) fn database(&self) -> &'a str {
        find_name(self.spec)
    }

    /// Returns the name of its database in the backup.
    pub(crate) fn origin(&self) -> &'a str {
        find_origin(self.spec)
    }

    /// Whether another job writes the same standby.
    fn has_standby_of(&self, other: &RestoreSpec) -> bool {
        let members = |spec: &RestoreSpec| {
            spec.members
                .iter()
                .map(|restored| restored.member.name.clone())
                .collect::<Vec<_>>()
        };
        self.spec.source == other.source
            && self.database() == find_name(other)
            && members(self.spec) == members(other)
    }

    /// Returns the newest of the later jobs for the same standby.
    pub(crate) fn find_successor(&self, ledger: &'a Ledger) -> Option<&'a Job> {
        let later = ledger
            .jobs()
            .rev()
            .take_while(|job| job.id() > self.job.id());
        Some(
            later
                .filter_map(Self::of)
                .find(|standby| self.has_standby_of(standby.spec))?
                .job,
        )
    }

    /// Returns what its worker has last reported.
    pub(crate) fn read_status(
        &self,
        ledger: &Ledger,
        term: &LeaderTerm,
    ) -> Option<v1::StandbyStatus> {
        let progress = ledger.progress(self.job.id())?;
        let mut tasks = progress.members.iter().flat_map(|member| &member.running);
        tasks.find_map(|running| {
            term.sessions
                .activity(
                    &running.worker,
                    running.task,
                    ledger.task(running.task)?.epoch,
                )?
                .standby
        })
    }
}

/// Returns the name that the database of a standby's job has in the backup.
fn find_origin(spec: &RestoreSpec) -> &str {
    match &spec.target {
        Target::Databases(names) => names.first().map_or("", String::as_str),
        Target::Source | Target::Tables(_) => "",
    }
}

fn find_name(spec: &RestoreSpec) -> &str {
    let origin = find_origin(spec);
    spec.renamed.get(origin).map_or(origin, String::as_str)
}

/// Starts the job that keeps a standby.
pub(crate) async fn create(
    core: &Core,
    request: v1::CreateStandbyRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    let key = own_key(&request.request_key)?;
    catch_up(core).await?;
    if let Some(earlier) = earlier_job(core, key.as_ref()) {
        return Ok(earlier);
    }
    let restore = request.restore.unwrap_or_default();
    if !restore.as_of.is_empty()
        || !restore.subdir.is_empty() && !restore.subdir.eq_ignore_ascii_case(LATEST)
    {
        return Err(
            Fault::invalid("a standby follows the newest chain, and takes no time")
                .hint("give it a delay"),
        );
    }
    let seal = |keys: &v1::EncryptionKeys| {
        core.config
            .cluster_key
            .seal_schedule_keys(&Zeroizing::new(keys.encode_to_vec()))
    };
    let options = Standby {
        delay: read_delay(&request.delay)?,
        reader: Some(request.reader).filter(|role| !role.is_empty()),
        keys: restore.encryption.as_ref().map(seal),
    };
    let spec = resolve_due_state(core, restore, options).await?;
    core.replica.read(|ledger| check_slots(ledger, &spec))?;
    propose(core, JobSpec::Restore(spec), key, core.env.clock.now()).await
}

/// Starts the job that promotes a standby.
pub(crate) async fn promote(
    core: &Core,
    request: v1::SubmitRestoreRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    let promotion = match request.as_of.parse() {
        _ if request.as_of.is_empty() => Promotion::Unnamed,
        Ok(AsOf::Latest) => Promotion::Latest,
        _ => Promotion::Named,
    };
    submit_promotion(core, request, promotion).await
}

/// Starts the job that waits for a cutover's order, and then promotes the standby.
pub(crate) async fn prepare_cutover(
    core: &Core,
    request: v1::SubmitRestoreRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    if !request.as_of.is_empty() {
        return Err(Fault::invalid(
            "a cutover moves the present, and takes no time",
        ));
    }
    submit_promotion(core, request, Promotion::Cutover).await
}

async fn submit_promotion(
    core: &Core,
    mut request: v1::SubmitRestoreRequest,
    promotion: Promotion,
) -> Result<v1::SubmitJobResponse, Fault> {
    let key = own_key(&request.request_key)?;
    catch_up(core).await?;
    if let Some(earlier) = earlier_job(core, key.as_ref()) {
        return Ok(earlier);
    }
    if request.as_of.is_empty() {
        LATEST.clone_into(&mut request.as_of);
    }
    // A cutover gets the last commits by itself, once it has stopped the writes.
    let state_use = match promotion {
        Promotion::Cutover => StateUse::DryRun,
        Promotion::Unnamed | Promotion::Latest | Promotion::Named => StateUse::Promotion,
    };
    let (mut spec, mut notes) = resolve(core, request, state_use).await?;
    call::check_promotion_on(&spec.source)?;
    let RestoreOptions {
        mut rights, accept, ..
    } = spec.options();
    // A standby has no owners and privileges yet, so its options for them are those of its promotion.
    if let Some(asked) = core.replica.read(|ledger| find_rights(ledger, &spec)) {
        rights.owners &= asked.owners;
        rights.grants &= asked.grants;
        rights.skip_missing_roles |= asked.skip_missing_roles;
    }
    let is_drill = accept.iter().any(|name| name == OLD_OPEN);
    spec.job = RestoreJob::Promotion {
        promotion,
        rights,
        accept,
    };
    if promotion != Promotion::Cutover && !is_drill {
        let old = core.replica.read(|ledger| find_old_server(ledger, &spec));
        let old = old.filter(|old| call::check_promotion_on(&old.source).is_ok());
        spec.resolved.old_server = old.map(Box::new);
        if spec.resolved.old_server.is_some() {
            notes.extend(Box::pin(handover_watch::foretell(core, &spec)).await);
        }
    }
    let submitted = propose(core, JobSpec::Restore(spec), key, core.env.clock.now()).await?;
    Ok(v1::SubmitJobResponse { notes, ..submitted })
}

/// Returns the rights that the last job for a standby was given.
fn find_rights(ledger: &Ledger, spec: &RestoreSpec) -> Option<Rights> {
    let mut standbys = ledger.jobs().rev().filter_map(StandbyJob::of);
    Some(standbys.find(|own| own.has_standby_of(spec))?.rights)
}

fn read_delay(text: &str) -> Result<Millis, Fault> {
    if text.is_empty() {
        return Ok(Millis(0));
    }
    let delay = parse_interval(text).and_then(|micros| u64::try_from(micros / 1000).ok());
    delay
        .map(Millis)
        .filter(|delay| *delay <= MAX_DELAY)
        .ok_or_else(|| {
            let message = format!(
                "\"{}\" is not a delay of at most {}",
                text.escape_debug(),
                MAX_DELAY.in_words()
            );
            Fault::invalid(message).hint("write it as 30min or 2h")
        })
}

/// Resolves a restore, and refuses one that a standby cannot be.
async fn resolve(
    core: &Core,
    request: v1::SubmitRestoreRequest,
    state_use: StateUse,
) -> Result<(RestoreSpec, Vec<String>), Fault> {
    let is_one_database = request
        .target
        .as_ref()
        .is_some_and(|target| target.databases.len() == 1 && target.tables.is_empty());
    let mut given = request.read_options()?.values().into_iter();
    let is_own = |name| name == "accept" || Rights::find(name).is_some();
    if !is_one_database || given.any(|(option, _)| !is_own(option.name)) {
        return Err(Fault::invalid("a standby is one whole database")
            .hint("name one database, and no option of a restore but accept and those of owners and privileges"));
    }
    let (spec, notes) = Box::pin(restore_spec(core, request, state_use)).await?;
    if !spec.kind.is_logged() {
        return Err(Fault::unsupported(format!(
            "a source of kind {} has no standbys",
            spec.kind
        )));
    }
    if spec.members.len() > 1 {
        return Err(
            Fault::invalid("several members of the backup have this database")
                .hint("name one of them"),
        );
    }
    Ok((spec, notes))
}

async fn resolve_as_of(
    core: &Core,
    request: &v1::SubmitRestoreRequest,
    as_of: String,
) -> Result<RestoreSpec, Fault> {
    let request = v1::SubmitRestoreRequest {
        as_of,
        ..request.clone()
    };
    Ok(resolve(core, request, StateUse::Standby).await?.0)
}

/// Resolves the state at a time. Otherwise the last layer until then will do, or the first of a younger database.
async fn resolve_near(
    core: &Core,
    request: &v1::SubmitRestoreRequest,
    time: Timestamp,
) -> Result<RestoreSpec, Fault> {
    let is_absent =
        |fault: &Fault| matches!(fault.code, ErrorCode::NotCovered | ErrorCode::NotFound);
    let mut resolved = resolve_as_of(core, request, time.to_string()).await;
    if !resolved.as_ref().is_err_and(is_absent) {
        return resolved;
    }
    let collection = Collection::to_restore(core, &request.from, &request.more_from)?;
    let store = core.open_existing(&collection).await?;
    let chains = core
        .bounded(
            format!("reading the chains in {collection}"),
            store.summaries(),
        )
        .await?;
    let ends: BTreeSet<_> = chains
        .iter()
        .flat_map(|chain| &chain.layers)
        .map(|(_, end)| *end)
        .collect();
    let passed = ends.iter().filter(|end| end.wall <= time).count();
    for end in ends.into_iter().skip(passed.saturating_sub(1)) {
        resolved = resolve_as_of(core, request, AsOf::Exact(end).to_string()).await;
        if !resolved.as_ref().is_err_and(is_absent) {
            break;
        }
    }
    resolved
}

/// Resolves the restore of the state that a standby should have now.
async fn resolve_due_state(
    core: &Core,
    request: v1::SubmitRestoreRequest,
    options: Standby,
) -> Result<RestoreSpec, Fault> {
    let mut spec = match options.delay {
        Millis(0) => resolve_as_of(core, &request, LATEST.to_owned()).await?,
        delay => resolve_near(core, &request, core.env.clock.now().minus(delay)).await?,
    };
    if let Some(fallback) = &mut spec.resolved.fallback {
        fallback.recovery_point = RestoreSpec::STANDBY_OUTAGE_LIMIT;
    }
    spec.job = RestoreJob::Standby {
        standby: options,
        rights: spec.options().rights,
    };
    Ok(spec)
}

/// Refuses a standby that would take the workers' last slot for good.
fn check_slots(ledger: &Ledger, spec: &RestoreSpec) -> Result<(), Fault> {
    let others = StandbyJob::list_unfinished(ledger)
        .filter(|standby| !standby.has_standby_of(spec))
        .count();
    let slots: usize = ledger.workers().map(|worker| worker.slots as usize).sum();
    if others + 1 < slots {
        return Ok(());
    }
    let message = format!(
        "each standby takes one of the workers' {slots} slots, and none would be left for other jobs"
    );
    Err(Fault::precondition(message).hint("start another worker, or give one more --slots"))
}
