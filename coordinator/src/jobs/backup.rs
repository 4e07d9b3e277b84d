//! The submission of backups.

mod beside_schedule;
mod compaction;
pub(crate) mod compactor;
pub(crate) mod finisher;
mod full_date;
mod hold;
mod manifest;
pub(crate) mod submit;
pub(crate) mod sweeper;

use holdfast_format::AppendRequest;
use holdfast_keys::KeyRing;
use holdfast_ledger::{Job, LayerRecord, Ledger};
use holdfast_proto::v1;
use holdfast_types::{
    AsOf, BackupMember, BackupMode, BackupOptions, BackupSpec, ChainKey, ClusterId, ErrorCode,
    Fault, FaultKind, Hlc, HoldUse, JobSpec, LayerPath, Locality, Millis, NextFull, Options,
    ParentLayer, RequestKey, SourceKind, SourceName, SourceRecord, Target, Timestamp, full_subdir,
    incremental_subdir,
};

use self::beside_schedule::fit_to_schedule;
use self::full_date::date_full;
use self::hold::hold_of;
use crate::core::Core;
use crate::encryption::{new_chain, open_by_any, read_ring};
use crate::location::Collection;
use crate::submit::sources::identify;
use crate::submit::target::read_target;
use crate::submit::{catch_up, earlier_job, execution_locality, part_size, propose, request_key};

/// The number of consecutive directories, ten milliseconds apart, that are tried for a backup as of
/// now. Another backup may have just taken the first.
const MAX_DIRECTORY_ATTEMPTS: u32 = 20;
/// The time resolution of a directory's name.
const PLACE_STEP: Millis = Millis(10);

/// A parsed backup request.
pub(crate) struct BackupRequest {
    request: Option<RequestKey>,
    pub(crate) source: SourceName,
    pub(crate) target: Target,
    pub(crate) collection: Collection,
    mode: BackupMode,
    as_of: Option<AsOf>,
    pub(crate) history: bool,
    start_chain: Option<bool>,
    pub(crate) execution_locality: Locality,
    pub(crate) options: BackupOptions,
    keys: KeyRing,
    /// A schedule's former keys, one of which may open the chain instead.
    former: Vec<KeyRing>,
}

pub(crate) fn read(
    request: v1::SubmitBackupRequest,
    collection: Collection,
) -> Result<BackupRequest, Fault> {
    use v1::submit_backup_request::Layer;
    let mode = match request.layer {
        Some(Layer::Full(true)) => BackupMode::Full,
        Some(Layer::AppendToLatest(true)) => BackupMode::AppendToLatest,
        Some(Layer::AppendTo(subdir)) => {
            BackupMode::AppendTo(subdir.trim_start_matches('/').to_owned())
        }
        Some(Layer::Full(false) | Layer::AppendToLatest(false) | Layer::Compact(_)) | None => {
            return Err(
                Fault::invalid("the request does not specify the backup type").hint(
                    "request a full backup, or an incremental on the latest or a named full backup",
                ),
            );
        }
    };
    Ok(BackupRequest {
        request: request_key(&request.request_key)?,
        source: request.source.parse()?,
        target: read_target(request.target)?,
        collection,
        mode,
        as_of: match request.as_of.as_str() {
            "" => None,
            text => Some(text.parse()?),
        },
        history: request.revision_history,
        start_chain: request.start_chain,
        execution_locality: execution_locality(&request.execution_locality)?,
        options: v1::JobOptions::read(request.options.as_ref())?,
        keys: read_ring(request.encryption)?,
        former: Vec::new(),
    })
}

/// Applies or refuses the options that only schedules store.
fn take_schedule_options(parsed: &mut BackupRequest) -> Result<(), Fault> {
    let mut given = parsed.options.values().into_iter();
    if let Some((option, _)) = given.find(|(option, _)| option.needs_schedule) {
        let message = format!("{} is an option of schedules", option.name);
        return Err(
            Fault::invalid(message).hint("leave it out, or give it to `holdfast schedule add`")
        );
    }
    let no_chain = std::mem::take(&mut parsed.options.no_chain);
    if no_chain {
        if parsed.start_chain == Some(true) {
            return Err(
                Fault::invalid("start_chain contradicts no_chain").hint("leave one of them out")
            );
        }
        parsed.start_chain = Some(false);
    }
    Ok(())
}

/// A backup that was accepted.
pub(crate) struct AcceptedBackup {
    pub(crate) response: v1::SubmitJobResponse,
    /// For a newly accepted incremental, the keys that opened its chain. 0 means the request's
    /// keys, and higher numbers the former keys.
    pub(crate) opened_by: Option<usize>,
}

/// The values that the leader adds to the request of a scheduled backup.
#[derive(Clone, Default)]
pub(crate) struct Additions {
    /// The schedule's former keys, which are tried if the request's keys do not open the chain.
    pub(crate) former: Vec<KeyRing>,
    /// See [`BackupSpec::next_full`].
    pub(crate) next_full: Option<Box<NextFull>>,
}

/// Accepts a scheduled backup.
pub(crate) async fn submit_scheduled(
    core: &Core,
    request: v1::SubmitBackupRequest,
    added: Additions,
) -> Result<AcceptedBackup, Fault> {
    let mut has_grown = false;
    let first = submit_once(core, request.clone(), added.clone(), &mut has_grown);
    match Box::pin(first).await {
        Err(_) if has_grown => Box::pin(submit_once(core, request, added, &mut has_grown)).await,
        submitted => submitted,
    }
}

/// Sets `has_grown` if the backup is refused because its chain got a layer meanwhile, as from a follow
/// job.
async fn submit_once(
    core: &Core,
    request: v1::SubmitBackupRequest,
    added: Additions,
    has_grown: &mut bool,
) -> Result<AcceptedBackup, Fault> {
    let key = request_key(&request.request_key)?;
    catch_up(core).await?;
    if let Some(response) = earlier_job(core, key.as_ref()) {
        return Ok(AcceptedBackup {
            response,
            opened_by: None,
        });
    }
    let into = Collection::to_write(core, &request.into, &request.more_into)?;
    let mut parsed = BackupRequest {
        former: added.former,
        ..read(request, into)?
    };
    take_schedule_options(&mut parsed)?;
    let (cluster, source) = core
        .replica
        .read(|ledger| identify(ledger, &parsed.source))?;
    let access = parsed.collection.access(&core.config.cluster_key);
    Box::pin(core.check_mounted(&parsed.collection.to_string(), &access)).await?;
    let note = if key.as_ref().is_some_and(RequestKey::is_of_a_run) {
        None
    } else {
        let note = fit_to_schedule(core, &mut parsed, source.kind).await?;
        // Without a schedule, only a follower would advance the chain's slot.
        if parsed.options.recovery_point.is_none() {
            parsed.start_chain.get_or_insert(false);
        }
        note
    };
    check_capabilities(source.kind, &parsed)?;
    // Take the time before reading the chain, so that any later write to it is detected when the
    // job is proposed.
    let now = core.env.clock.now();
    let end = end_of(parsed.as_of, core.now_for(&source.name))?;
    let layer = match &parsed.mode {
        BackupMode::Full => {
            let date = Box::pin(date_full(core, &parsed.collection, source.kind, end)).await?;
            let place = find_place(core, &parsed, date.end).await?;
            LayerDestination {
                note: date.note,
                key: new_chain(core, &place.path.full, &parsed.keys).await?,
                ..place
            }
        }
        BackupMode::AppendToLatest => append(core, &parsed, cluster, &source, None, end).await?,
        BackupMode::AppendTo(subdir) => {
            append(core, &parsed, cluster, &source, Some(subdir), end).await?
        }
    };
    let hold = hold_of(core, &parsed, &source, &layer)?;
    let spec = BackupSpec {
        source: source.name,
        kind: source.kind,
        members: source
            .members
            .into_iter()
            .map(|member| BackupMember { member })
            .collect(),
        target: parsed.target,
        collection: parsed.collection.to_string(),
        access: parsed.collection.access(&core.config.cluster_key),
        path: layer.path,
        parent: layer.parent,
        end: layer.end,
        history: parsed.history,
        execution_locality: parsed.execution_locality,
        part_size: part_size(core),
        hold,
        encryption: layer.key,
        options: parsed.options,
        uses_log: false,
        next_full: added.next_full,
    };
    let ended = core
        .replica
        .read(|ledger| describe_ended_follower(ledger, &spec));
    let collection = spec.collection.clone();
    let full = spec.path.full.clone();
    let parent_end = spec.parent.as_ref().map(|parent| parent.end);
    let submitted = propose(core, JobSpec::Backup(spec), parsed.request, now).await;
    let submitted = submitted.inspect_err(|fault| {
        let newest = |ledger: &Ledger| Some(ledger.catalogue().newest(&collection, &full)?.end);
        *has_grown = fault.code == ErrorCode::ChainRule
            && parent_end.is_some()
            && core.replica.read(newest) > parent_end;
    })?;
    Ok(AcceptedBackup {
        response: v1::SubmitJobResponse {
            notes: note.into_iter().chain(layer.note).chain(ended).collect(),
            ..submitted
        },
        opened_by: layer.opened_by,
    })
}

/// Warns if a full ends the following of other objects. A source has one chain in each collection.
fn describe_ended_follower(ledger: &Ledger, full: &BackupSpec) -> Option<String> {
    if full.hold != HoldUse::StartChain {
        return None;
    }
    ledger.holds().find_map(|hold| {
        let JobSpec::Follow(followed) = ledger.follower(hold.id)?.spec().as_ref() else {
            return None;
        };
        let is_ended = followed.source == full.source && followed.collection == full.collection;
        let is_replaced = full.target == Target::Source || followed.target.normal() == full.target.normal();
        (is_ended && !is_replaced).then(|| {
            format!(
                "this backup ends the chain of {}, whose log is then no longer followed; to keep both, give each a collection of its own",
                followed.target
            )
        })
    })
}

pub(crate) fn check_capabilities(kind: SourceKind, parsed: &BackupRequest) -> Result<(), Fault> {
    let refuse = |code, what: &str, hint: &str| {
        let what = format!("source {} of kind {kind} {what}", parsed.source);
        Err(Fault::new(code, what).hint(hint))
    };
    parsed.options.check(kind)?;
    if kind.is_logged() {
        if parsed.as_of.is_some() {
            return refuse(
                ErrorCode::Unsupported,
                "cannot be backed up as of a past time: its backup ends at the servers' position when the copy finishes",
                "leave as_of out; for point-in-time restores, take incrementals with revision_history and use as_of in the restore",
            );
        }
        let is_alone = parsed.start_chain == Some(false) && parsed.mode == BackupMode::Full;
        if is_alone && parsed.options.recovery_point.is_some() {
            return refuse(
                ErrorCode::InvalidArgument,
                "can be followed only in a chain, and this backup starts none",
                "let it start a chain, or leave recovery_point out",
            );
        }
        if parsed.start_chain == Some(true) && parsed.mode != BackupMode::Full {
            return refuse(
                ErrorCode::InvalidArgument,
                "can start a chain only with a full backup, and this backup is an incremental",
                "leave start_chain out: an incremental continues an existing chain",
            );
        }
    } else if parsed.start_chain == Some(true) {
        return refuse(
            ErrorCode::Unsupported,
            "retains its own history, for as long as its settings specify",
            "leave start_chain out: incrementals can follow every full",
        );
    }
    match parsed.target.pattern() {
        Some(pattern) if !kind.descriptor().has_schemas => refuse(
            ErrorCode::Unsupported,
            &format!("has no schemas, so it does not accept table patterns such as {pattern}"),
            "back up the database as a whole, or its tables by name",
        ),
        _ => Ok(()),
    }
}

/// Returns whether a layer is a full that was deliberately taken without a chain, although its
/// source is log-based. This is known only while the ledger keeps its job.
pub(crate) fn is_alone(ledger: &Ledger, layer: &LayerRecord) -> bool {
    let job = ledger.job(layer.job);
    job.is_some_and(|job| match job.spec().as_ref() {
        JobSpec::Backup(spec) => spec.kind.is_logged() && spec.hold == HoldUse::Job,
        _ => false,
    })
}

/// Returns the backup that is writing to a chain. Compactions do not count, because a chain can
/// grow while its layers are merged.
pub(crate) fn writer<'a>(
    ledger: &'a Ledger,
    collection: &str,
    chain: &str,
) -> Option<(&'a Job, &'a BackupSpec)> {
    let mut jobs = ledger.open_jobs();
    jobs.find_map(|job| match job.spec().as_ref() {
        JobSpec::Backup(spec) => {
            let is_match = !job.state().is_terminal()
                && !spec.is_compaction()
                && spec.collection == collection
                && spec.path.full == chain;
            is_match.then_some((job, spec))
        }
        _ => None,
    })
}

/// Returns the chain to continue if no incremental can follow the latest full: the newest one for
/// which the source retains its log.
fn chain_before(
    ledger: &Ledger,
    source: &SourceName,
    collection: &str,
    latest: &str,
) -> Option<String> {
    // The running job's hold becomes the chain's hold when the job ends.
    if writer(ledger, collection, latest).is_some() {
        return None;
    }
    let holds = ledger.holds();
    let holds = holds.filter(|hold| hold.source == *source && hold.releasing.is_none());
    let chains = holds.filter_map(|hold| hold.chain.as_ref());
    let chains = chains.filter(|chain| chain.collection == collection);
    let newest = chains.map(|chain| &chain.layer.full).max()?;
    (newest != latest).then(|| newest.clone())
}

/// Returns the layer's end. Refuses a time in the future.
fn end_of(as_of: Option<AsOf>, now: Timestamp) -> Result<Hlc, Fault> {
    let end = match as_of {
        None => Hlc::at(now),
        Some(as_of) => as_of.instant(now)?,
    };
    if end.wall > now {
        return Err(Fault::invalid(format!(
            "AS OF SYSTEM TIME {} is in the future: it is {now} now",
            end.wall
        ))
        .hint("leave as_of out to back up as of now"));
    }
    Ok(end)
}

struct LayerDestination {
    path: LayerPath,
    parent: Option<ParentLayer>,
    end: Hlc,
    key: Option<ChainKey>,
    /// As [`AcceptedBackup::opened_by`].
    opened_by: Option<usize>,
    /// A note for the requester.
    note: Option<String>,
}

/// Finds a free directory for a full. A backup as of now skips a taken directory. An explicit as-of
/// time fixes the directory.
async fn find_place(
    core: &Core,
    parsed: &BackupRequest,
    end: Hlc,
) -> Result<LayerDestination, Fault> {
    let mut end = end;
    for _ in 0..MAX_DIRECTORY_ATTEMPTS {
        let place = LayerDestination {
            path: LayerPath::full(full_subdir(end.wall)),
            parent: None,
            end,
            key: None,
            opened_by: None,
            note: None,
        };
        match check_free(core, &parsed.collection, &place.path).await {
            Err(fault) if fault.code == ErrorCode::AlreadyExists && parsed.as_of.is_none() => {
                tokio::time::sleep(PLACE_STEP.into()).await;
                end = Hlc::at(core.now_for(&parsed.source).max(end.wall.plus(PLACE_STEP)));
            }
            other => return other.map(|()| place),
        }
    }
    Err(Fault::new(
        ErrorCode::AlreadyExists,
        format!(
            "found no free directory in {}: other full backups have taken every name tried",
            parsed.collection
        ),
    )
    .hint("try again in a moment"))
}

/// Checks that a layer's directory is empty, and that no job is about to write to it.
pub(crate) async fn check_free(
    core: &Core,
    collection: &Collection,
    path: &LayerPath,
) -> Result<(), Fault> {
    let busy = core.replica.read(|ledger| {
        ledger
            .open_jobs()
            .filter(|job| !job.state().is_terminal())
            .find_map(|job| match job.spec().as_ref() {
                JobSpec::Backup(spec)
                    if spec.path == *path && spec.collection == collection.to_string() =>
                {
                    Some(job.id())
                }
                _ => None,
            })
    });
    if let Some(job) = busy {
        return Err(taken_error(
            collection,
            path,
            &format!("job {job} is writing it"),
        ));
    }
    let store = match core.open_existing(collection).await {
        Ok(store) => store,
        // The first backup creates the collection.
        Err(fault) if fault.code == ErrorCode::NotFound => return Ok(()),
        Err(fault) => return Err(fault),
    };
    let what = format!("inspecting {path} in {collection}");
    let loading = store.load_layer_unless_sealed(path);
    match core.bounded(&what, loading).await {
        Ok(Some(layer)) => {
            let by = format!("job {} wrote it", layer.manifest.job);
            return Err(taken_error(collection, path, &by));
        }
        Ok(None) => return Err(taken_error(collection, path, "it is encrypted")),
        Err(fault) if fault.code == ErrorCode::NotFound => {}
        Err(fault) => return Err(fault),
    }
    match core.bounded(&what, store.read_claim(path)).await? {
        Some(claim) => {
            let by = format!("job {} of cluster {} claimed it", claim.job, claim.cluster);
            Err(taken_error(collection, path, &by))
        }
        None => Ok(()),
    }
}

fn taken_error(collection: &Collection, path: &LayerPath, by: &str) -> Fault {
    let what = match path.incremental {
        None => "full backup",
        Some(_) => "incremental",
    };
    Fault::new(
        ErrorCode::AlreadyExists,
        format!("{path} of {collection} is taken by another {what} ({by})"),
    )
    .hint("choose another time for as_of; nothing in a collection is ever overwritten")
}

/// Finds the destination of an incremental on a chain of the collection.
async fn append(
    core: &Core,
    parsed: &BackupRequest,
    cluster: ClusterId,
    source: &SourceRecord,
    subdir: Option<&str>,
    end: Hlc,
) -> Result<LayerDestination, Fault> {
    let collection = &parsed.collection;
    let no_latest = || {
        Fault::not_found(format!("there is no finished full backup in {collection}"))
            .with_kind(FaultKind::NoFullBackup)
            .hint("take a full backup first")
    };
    let store = match core.open_existing(collection).await {
        Err(fault) if fault.code == ErrorCode::NotFound => return Err(no_latest()),
        other => other?,
    };
    let what = format!("reading the chain in {collection}");
    let (subdir, note) = match subdir {
        Some(subdir) => (subdir.to_owned(), None),
        None => {
            let latest = core.bounded(&what, store.latest()).await?;
            let find = |ledger: &Ledger| {
                chain_before(ledger, &source.name, &collection.to_string(), &latest)
            };
            match core.replica.read(find) {
                None => (latest, None),
                Some(chain) => {
                    let note = format!(
                        "no incremental can follow the latest full backup, {latest}: this backup continues the chain {chain}, so restore it from that chain"
                    );
                    (chain, Some(note))
                }
            }
        }
    };
    let no_full = |subdir: &str| {
        Fault::not_found(format!(
            "there is no full backup in '{subdir}' of {collection} to append to"
        ))
        .hint("list the backups with `holdfast backups list`, or take a full backup")
    };
    let subdir = match core.bounded(&what, store.resolve_subdir(&subdir)).await {
        Err(fault) if fault.code == ErrorCode::NotFound => {
            // If the chain has expired, the error that names the expiry is more useful.
            let looking = store.check_not_expired(subdir.trim_matches('/'));
            core.bounded(&what, looking).await?;
            return Err(no_full(&subdir));
        }
        other => other?,
    };
    let (open, opened_by) =
        open_by_any(core, &store, &subdir, &parsed.keys, &parsed.former).await?;
    let chain = match core.bounded(&what, open.store.load_chain(&subdir)).await {
        Err(fault) if fault.code == ErrorCode::NotFound => return Err(no_full(&subdir)),
        other => other?,
    };
    let end = match chain.last() {
        // A server's clock may be ahead of ours, but the new layer's name must still sort after the
        // last one's.
        Some(last) if source.kind.is_logged() => {
            end.max(Hlc::at(last.manifest.end.wall.plus(PLACE_STEP)))
        }
        _ => end,
    };
    let parent = chain.check_append(&AppendRequest {
        cluster,
        source: source.name.clone(),
        kind: source.kind,
        members: source
            .members
            .iter()
            .map(|member| member.name.clone())
            .collect(),
        target: parsed.target.clone(),
        end,
        tiers: parsed.collection.location().tiers(),
    })?;
    let own = incremental_subdir(parent.end.wall, end.wall);
    let path = LayerPath::incremental(subdir, own);
    check_free(core, collection, &path).await?;
    Ok(LayerDestination {
        path,
        parent: Some(parent),
        end,
        key: open.key,
        opened_by: Some(opened_by),
        note,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_future_is_refused_and_the_past_resolved() {
        let now = Timestamp::from_millis(1_000_000);
        assert_eq!(end_of(None, now), Ok(Hlc::at(now)));
        let ago = "-10s".parse().expect("legal");
        assert_eq!(
            end_of(Some(ago), now),
            Ok(Hlc::at(Timestamp::from_millis(990_000)))
        );
        let later = AsOf::Time(now.plus(Millis(1)));
        let fault = end_of(Some(later), now).expect_err("the future");
        assert!(fault.message.contains("is in the future"), "{fault}");
    }

    fn parsed(change: impl FnOnce(&mut v1::SubmitBackupRequest)) -> BackupRequest {
        let mut request = v1::SubmitBackupRequest {
            source: "fleet".into(),
            into: "memory://c".into(),
            layer: Some(v1::submit_backup_request::Layer::Full(true)),
            ..v1::SubmitBackupRequest::default()
        };
        change(&mut request);
        read(request, Collection::plain("memory://c")).expect("legal")
    }

    #[test]
    fn what_a_kind_cannot_do_is_refused_and_not_ignored() {
        use v1::submit_backup_request::Layer;
        let table = |name: &str| {
            Some(v1::Target {
                databases: Vec::new(),
                tables: vec![name.into()],
            })
        };
        let logged = SourceKind::Postgres;
        let mvcc = SourceKind::Mvcc;
        type Change<'a> = &'a dyn Fn(&mut v1::SubmitBackupRequest);
        let append = |start_chain| {
            move |request: &mut v1::SubmitBackupRequest| {
                request.layer = Some(Layer::AppendToLatest(true));
                request.start_chain = start_chain;
            }
        };
        let chain = |start_chain| {
            move |request: &mut v1::SubmitBackupRequest| request.start_chain = Some(start_chain)
        };
        let cases: [(SourceKind, Change<'_>, Option<&str>); 14] = [
            (logged, &|_| (), None),
            (mvcc, &|_| (), None),
            (
                logged,
                &|request| request.as_of = "-10s".into(),
                Some("as of a past time"),
            ),
            (mvcc, &|request| request.as_of = "-10s".into(), None),
            (logged, &|request| request.revision_history = true, None),
            (logged, &chain(true), None),
            (logged, &chain(false), None),
            (mvcc, &chain(true), Some("retains its own history")),
            (mvcc, &chain(false), None),
            (logged, &append(None), None),
            (
                logged,
                &append(Some(true)),
                Some("this backup is an incremental"),
            ),
            (logged, &append(Some(false)), None),
            (
                logged,
                &|request| request.target = table("a.public.*"),
                None,
            ),
            (
                mvcc,
                &|request| request.target = table("a.*"),
                Some("patterns such as a.*"),
            ),
        ];
        for (kind, change, expected) in cases {
            match (check_capabilities(kind, &parsed(change)), expected) {
                (Ok(()), None) => {}
                (Err(fault), Some(text)) => {
                    assert!(fault.message.contains(text), "{fault}");
                    assert!(fault.hint.is_some(), "{fault}");
                }
                (outcome, expected) => panic!("{kind} {expected:?}: {outcome:?}"),
            }
        }
    }

    #[test]
    fn a_request_must_say_which_layer_it_writes() {
        use v1::submit_backup_request::Layer;
        let request = |layer| v1::SubmitBackupRequest {
            source: "fleet".into(),
            into: "memory://c".into(),
            layer,
            ..v1::SubmitBackupRequest::default()
        };
        assert!(
            read(
                request(Some(Layer::Full(true))),
                Collection::plain("memory://c")
            )
            .is_ok()
        );
        let slash = read(
            request(Some(Layer::AppendTo("/2026/01/01-000000.00".into()))),
            Collection::plain("memory://c"),
        );
        assert_eq!(
            slash.map(|parsed| parsed.mode).ok(),
            Some(BackupMode::AppendTo("2026/01/01-000000.00".into()))
        );
        for layer in [
            None,
            Some(Layer::Full(false)),
            Some(Layer::AppendToLatest(false)),
        ] {
            assert!(read(request(layer), Collection::plain("memory://c")).is_err());
        }
    }
}
