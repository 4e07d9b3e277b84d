//! Chooses the chain of a collection that a restore reads.
//!
//! The default is the newest chain. If it does not cover the requested instant but an older chain
//! of the same source does, that one is read and the requester gets a note. The same applies if the
//! newest backup lacks the target and its last state is requested, or if incrementals have
//! continued an older chain past the newest one.

mod newest_backup;

use futures::future::try_join;
use holdfast_collection::{ChainSelection, ChainSummary, CollectionStore, Freshness};
use holdfast_format::{
    Chain, ChosenPoint, DatabaseRun, PointRequest, RestorePlan, describe_log_end,
};
use holdfast_types::{
    AsOf, ChainKey, DatabaseName, ErrorCode, Fault, Hlc, LogPoint, PointName, Position, RelationId,
    Target, Timestamp,
};
use std::collections::BTreeSet;

use super::from_log::{after_layer, list_for, log_point};
use super::members::{chosen_members, member_of_log};
use super::request::RestoreRequest;
use crate::core::Core;

/// The maximum number of older chains to open. Chains of other sources may lie in between, and a
/// listing has no LSNs.
const MOST_CHAINS: usize = 32;

/// The chain that a restore reads.
pub(super) struct RestoreChain {
    pub(super) chain: Chain,
    pub(super) encryption: Option<ChainKey>,
    /// A note that this is not the newest chain, or that it is not read to its end.
    pub(super) note: Option<String>,
    request: PointRequest,
    /// The collected log that the request needs.
    pub(super) runs: Vec<DatabaseRun>,
    /// The collected log after the last state's layer, as far as it may still have the target.
    last_log: Option<LogPoint>,
    /// The collection, with the chain's key.
    pub(super) store: CollectionStore,
    /// The newest chain, if this older one reaches further.
    pub(super) later_chain: Option<Box<Self>>,
    /// The chain of a server that the present server has replaced, and a database that only the
    /// former server had.
    pub(super) former_server: Option<(String, DatabaseName)>,
    /// Whether the target is tables that the newest backup lacks, although it has their database.
    pub(super) has_dropped_tables: bool,
}

/// Opens the chains of a collection for a request.
struct ChainFinder<'a> {
    core: &'a Core,
    parsed: &'a RestoreRequest,
    store: CollectionStore,
    /// The chain that the user named, or else the newest one.
    chosen: ChainSelection,
    /// All chains, unless the user has named one.
    summaries: Vec<ChainSummary>,
}

/// Finds and opens the chain.
///
/// # Errors
/// `NotCovered` for an instant that no chain of the source covers, with the nearest covered
/// instants. For an uncovered LSN, the newest chain is returned instead, and reports its own range
/// later.
pub(super) async fn find_chain(
    core: &Core,
    parsed: &RestoreRequest,
    now: Timestamp,
) -> Result<RestoreChain, Fault> {
    let finder = ChainFinder::new(core, parsed).await?;
    if let Some(name) = &parsed.point {
        return Box::pin(finder.find_named(name)).await;
    }
    let mut found = match parsed.as_of {
        Some(AsOf::Latest) => Box::pin(finder.find_latest_with_target()).await?,
        Some(as_of) => return Box::pin(finder.find_covering(as_of.resolve(now))).await,
        None => Box::pin(finder.find_newest_backup()).await?,
    };
    found.former_server = Box::pin(finder.find_former_server(&found)).await?;
    Ok(found)
}

/// Like [`find_chain`], but leaves out the log after the newest backup.
pub(super) async fn find_last_backup(
    core: &Core,
    parsed: &RestoreRequest,
) -> Result<RestoreChain, Fault> {
    let finder = ChainFinder::new(core, parsed).await?;
    Box::pin(finder.find_newest_backup()).await
}

impl<'a> ChainFinder<'a> {
    async fn new(core: &'a Core, parsed: &'a RestoreRequest) -> Result<Self, Fault> {
        let store = core.open_existing(&parsed.collection).await?;
        let store = store.with_cache(Freshness::Recent);
        let what = format!("reading the chain in {}", parsed.collection);
        let summaries = async {
            if parsed.names_chain() {
                return Ok(Vec::new());
            }
            store.summaries().await
        };
        let listing = try_join(store.choose(&parsed.subdir), summaries);
        let (chosen, summaries) = core.bounded(what, Box::pin(listing)).await?;
        Ok(Self {
            core,
            parsed,
            store,
            chosen,
            summaries,
        })
    }

    async fn open(&self, chosen: &ChainSelection) -> Result<RestoreChain, Fault> {
        let core = self.core;
        let parsed = self.parsed;
        let opening = parsed
            .keys
            .open(core, &parsed.collection, &self.store, &chosen.full);
        let open = opening.await?;
        let what = format!("reading the chain {} in {}", chosen.full, parsed.collection);
        let chain = core.bounded(what, open.store.load_chosen(chosen)).await?;
        Ok(RestoreChain {
            chain,
            encryption: open.key,
            note: None,
            request: PointRequest::End,
            runs: Vec::new(),
            last_log: None,
            store: open.store,
            later_chain: None,
            former_server: None,
            has_dropped_tables: false,
        })
    }

    /// Like [`Self::open`]. The inner error means that the chain has other keys, or is damaged.
    async fn try_open(&self, full: &str) -> Result<Result<RestoreChain, Fault>, Fault> {
        let chosen = ChainSelection {
            full: full.to_owned(),
            last: None,
        };
        match self.open(&chosen).await {
            Err(fault) if fault.is_retryable() => Err(fault),
            opened => Ok(opened),
        }
    }

    /// Lists the chains before the chosen one, newest first.
    fn list_older(&self) -> Vec<ChainSummary> {
        let older = self.summaries.iter().rev();
        older
            .filter(|summary| summary.full < self.chosen.full)
            .cloned()
            .collect()
    }

    /// Returns the time until which a chain has a collected log, if it has one.
    async fn find_log_end(&self, full: &str) -> Result<Option<Timestamp>, Fault> {
        let what = format!("listing the collected log in {}", self.parsed.collection);
        self.core.bounded(what, self.store.log_until(full)).await
    }

    /// Finds the newest point with a name, in the chain that has it.
    async fn find_named(&self, name: &PointName) -> Result<RestoreChain, Fault> {
        let parsed = self.parsed;
        let mut chains = vec![self.chosen.clone()];
        if !parsed.names_chain() {
            let older = self.list_older().into_iter();
            chains.extend(older.map(|summary| ChainSelection {
                full: summary.full,
                last: None,
            }));
        }
        for chosen in &chains {
            let what = format!("listing the points in {}", parsed.collection);
            let mut named = self
                .core
                .bounded(what, self.store.named_points(&chosen.full))
                .await?;
            named.retain(|(own, _)| own == name);
            if let Some((_, time)) = named.pop() {
                let found = self
                    .open(chosen)
                    .await?
                    .at(parsed, Hlc::at(time).into())
                    .await?;
                let note = Some(format!("restoring the point {name}, as of {time}"));
                return Ok(RestoreChain { note, ..found });
            }
        }
        let message = format!(
            "\"{name}\" is neither a time, nor a point in {}",
            parsed.collection
        );
        Err(Fault::invalid(message).hint(
            "write a time such as '2026-11-23 19:08:00', or a name that `holdfast point list` shows",
        ))
    }

    /// Finds the newest chain that covers a position.
    async fn find_covering(&self, position: Position) -> Result<RestoreChain, Fault> {
        let parsed = self.parsed;
        if parsed.names_chain() {
            return self.open(&self.chosen).await?.at(parsed, position).await;
        }
        // The keys may have changed since, so the newest chain need not open.
        let mut read = Vec::new();
        let mut closed = None;
        match self.try_open(&self.chosen.full).await? {
            Ok(newest) => {
                let newest = newest.at(parsed, position).await?;
                if newest.surely_covers() {
                    return Ok(newest);
                }
                read.push(newest);
            }
            Err(fault) => closed = Some(fault),
        }
        let older = self.list_older();
        // A chain's name may come from a clock that is ahead, so try one that seems to start later.
        let later = older
            .iter()
            .take_while(|summary| !begins_before(summary, position));
        let skipped = later.count().saturating_sub(1);
        for summary in older.iter().skip(skipped).take(MOST_CHAINS) {
            let may_cover = begins_before(summary, position) && ends_after(summary, position);
            let found = match self.try_open(&summary.full).await? {
                Ok(found) if read.iter().all(|chain| chain.is_of_same_source(&found)) => found,
                Ok(_) => continue,
                Err(fault) => {
                    let context = "cannot read a chain that may cover the requested time";
                    closed = closed.or(may_cover.then(|| fault.context(context)));
                    continue;
                }
            };
            let found = found.at(parsed, position).await?;
            if found.surely_covers() {
                return Ok(found.instead_of_newest(position, &summary.full));
            }
            // All older chains ended before the position, unless this is a full beside a followed chain.
            let has_log = found.runs.iter().any(|run| !run.segments.is_empty());
            let is_last = has_log && !ends_after(summary, position);
            read.push(found);
            if is_last {
                break;
            }
        }
        if let Some(place) = read.iter().position(|chain| chain.choose_point().is_ok()) {
            return Ok(read.swap_remove(place));
        }
        if let Some(fault) = closed {
            return Err(fault);
        }
        // Between two chains, the end of the older one's log is much nearer than its last backup.
        let log_end = match older
            .iter()
            .find(|summary| begins_before(summary, position))
        {
            Some(summary) => self.find_log_end(&summary.full).await?,
            None => None,
        };
        let began = read.first().and_then(|newest| newest.chain.layers().next());
        let is_before_newest = position.time() < began.map(|full| full.manifest.end.wall);
        let log_end = log_end.filter(|end| is_before_newest && Some(*end) < position.time());
        refuse(read, position).map_err(|mut fault| {
            if let Some(end) = log_end {
                fault.message += &format!("; the log of the chain before that time reaches {end}");
            }
            fault
        })
    }

    /// Finds the latest restorable time. The log of an older chain may reach further than the
    /// newest chain: just after a full, or if that full started no chain.
    async fn find_latest(&self) -> Result<RestoreChain, Fault> {
        let parsed = self.parsed;
        if parsed.names_chain() {
            return self.open(&self.chosen).await?.at_latest(parsed).await;
        }
        let newest = match self.try_open(&self.chosen.full).await? {
            Ok(newest) => Ok(newest.at_latest(parsed).await?),
            closed => closed,
        };
        let end = match &newest {
            Ok(found) if found.time_in_log().is_some() => return newest,
            Ok(found) => found
                .chain
                .last()
                .map(|layer| layer.manifest.ended_by().wall),
            Err(_) => {
                let indexed = self.store.newest_indexed(&self.chosen.full);
                let indexed = self.core.bounded("reading the index", indexed).await?;
                Some(indexed.map_or(Timestamp::MAX, |(end, _)| end.wall))
            }
        };
        let Some(mut followed) = self.find_followed(newest.as_ref().ok()).await? else {
            return newest;
        };
        if followed.time_in_log() <= end {
            return newest;
        }
        followed.later_chain = newest.ok().map(Box::new);
        Ok(followed)
    }

    /// Opens the newest of the older chains that has a log, at the end of that log.
    async fn find_followed(
        &self,
        newest: Option<&RestoreChain>,
    ) -> Result<Option<RestoreChain>, Fault> {
        for summary in self.list_older().iter().take(MOST_CHAINS) {
            if self.find_log_end(&summary.full).await?.is_some()
                && let Ok(found) = self.try_open(&summary.full).await?
                && newest.is_none_or(|newest| found.is_of_same_source(newest))
            {
                return found.at_latest(self.parsed).await.map(Some);
            }
        }
        Ok(None)
    }
}

/// Refuses a time that none of the chains covers. For an LSN, returns the newest chain instead.
fn refuse(read: Vec<RestoreChain>, position: Position) -> Result<RestoreChain, Fault> {
    let mut read = read.into_iter();
    let newest = read
        .next()
        .ok_or_else(|| Fault::internal("a restore has read no chain"))?;
    let Position::Hlc(at) = position else {
        return Ok(newest);
    };
    let mut chains = vec![newest.chain];
    chains.extend(read.map(|older| older.chain));
    let fault = Chain::not_covered_by(&chains, at);
    Err(chains[0].explain_refusal(fault, &newest.request, &newest.runs))
}

impl RestoreChain {
    fn choose_point(&self) -> Result<ChosenPoint<'_>, Fault> {
        self.chain.choose_point(&self.request, &self.runs)
    }

    /// Determines what is restored, as of when, and from which part of the log.
    pub(super) fn plan(
        &self,
        parsed: &RestoreRequest,
    ) -> Result<(RestorePlan, Option<LogPoint>), Fault> {
        let point = self.choose_point()?;
        let plan = self.chain.plan_point(&point, &parsed.target)?;
        let log = if point.segments.is_empty() {
            self.last_log.clone()
        } else {
            Some(log_point(point.segments, parsed, false))
        };
        Ok((plan, log))
    }

    /// Returns whether the newest backups lack the target, so that its last state is restored.
    pub(super) fn is_last_state(&self) -> bool {
        matches!(self.request, PointRequest::Time(_))
    }

    /// Returns the time that is restored, if it lies in the collected log.
    fn time_in_log(&self) -> Option<Timestamp> {
        let point = self.choose_point().ok()?;
        if point.segments.is_empty() {
            None
        } else {
            point.at.time()
        }
    }

    /// Returns whether no older chain can serve the request better. That includes a request that no
    /// chain could serve, which planning then reports.
    fn surely_covers(&self) -> bool {
        match self.choose_point() {
            Ok(point) => !point.may_precede_full(),
            Err(fault) => fault.code != ErrorCode::NotCovered,
        }
    }

    fn is_of_same_source(&self, other: &Self) -> bool {
        let both = self.chain.last().zip(other.chain.last());
        both.is_some_and(|(own, other)| own.manifest.has_source_of(&other.manifest))
    }

    /// Lists the log for a request.
    async fn list_log(self, parsed: &RestoreRequest, request: PointRequest) -> Result<Self, Fault> {
        let runs = Box::pin(list_for(&self.store, &self.chain, parsed, &request)).await?;
        Ok(Self {
            request,
            runs,
            ..self
        })
    }

    async fn at(self, parsed: &RestoreRequest, position: Position) -> Result<Self, Fault> {
        let request = match position {
            Position::Hlc(time) => PointRequest::Time(time),
            Position::Lsn(place) => {
                let member = member_of_log(&self.chain, &parsed.members, place)?;
                PointRequest::Lsn(member.clone(), place)
            }
            other => {
                let message = format!("cannot restore as of {other}");
                return Err(Fault::unsupported(message));
            }
        };
        let found = self.list_log(parsed, request).await?;
        Box::pin(found.try_older_log(parsed)).await
    }

    /// Leaves out a layer that some database had not finished at the requested time, if the log after
    /// the layer before it gives more. A follower may have stopped between the databases' ends, or a
    /// table may have been dropped while the layer waited for its snapshot.
    async fn try_older_log(self, parsed: &RestoreRequest) -> Result<Self, Fault> {
        let (&PointRequest::Time(time), Some(base)) =
            (&self.request, self.chain.log_base(&self.request))
        else {
            return Ok(self);
        };
        let mut runs = self.runs.iter();
        let was_unfinished =
            runs.any(|run| base.was_unfinished(&run.member, run.database, time.wall));
        let may_lack_log = time < base.ended_by() && self.choose_point().is_err();
        if base.is_full() || !(was_unfinished || may_lack_log) {
            return Ok(self);
        }
        let older = self
            .chain
            .all_layers()
            .filter(|layer| layer.manifest.end < base.end);
        let chain = Chain::assemble(older.cloned().collect())?;
        let runs = list_for(&self.store, &chain, parsed, &self.request).await?;
        let Ok(point) = chain.choose_point(&self.request, &runs) else {
            return Ok(self);
        };
        let is_better = match (self.plan(parsed), chain.plan_point(&point, &parsed.target)) {
            (Ok((own, _)), Ok(older)) => !list_relations(&older).is_subset(&list_relations(&own)),
            (Err(_), Ok(_)) => true,
            (_, Err(_)) => may_lack_log,
        };
        if !is_better {
            return Ok(self);
        }
        Ok(Self {
            chain,
            runs,
            ..self
        })
    }

    /// Looks for the end of the chain's collected log, and notes what it is.
    async fn at_latest(self, parsed: &RestoreRequest) -> Result<Self, Fault> {
        if !parsed.reads_log {
            return Ok(self);
        }
        let found = self.list_log(parsed, PointRequest::Latest).await?;
        let note = match found.time_in_log() {
            Some(time) => Some(format!("restoring as of {time}")),
            None => describe_log_end(&found.runs)
                .map(|why| format!("restoring the end of the newest backup, because {why}")),
        };
        Ok(Self { note, ..found })
    }

    fn instead_of_newest(self, position: Position, full: &str) -> Self {
        let note = Some(format!(
            "{} is restored from the chain {full}: the newest one does not cover it",
            AsOf::from(position)
        ));
        Self { note, ..self }
    }

    /// Finds the collected log between the layer that ends at `end` and the next one.
    pub(super) async fn log_after(
        &self,
        parsed: &RestoreRequest,
        end: Hlc,
    ) -> Result<Option<LogPoint>, Fault> {
        Box::pin(after_layer(&self.store, &self.chain, parsed, end)).await
    }

    /// Continues the last state with the collected log, which has a dropped table's last changes.
    async fn with_last_log(self, parsed: &RestoreRequest) -> Result<Self, Fault> {
        // The log is used only for a single database, because several databases would each be
        // restored to a different time.
        if !self.is_one_database(parsed) {
            return Ok(self);
        }
        let PointRequest::Time(end) = self.request else {
            return Ok(self);
        };
        let last_log = self.log_after(parsed, end).await?;
        if last_log.is_none() {
            return Ok(self);
        }
        let note = Some(format!(
            "the newest backup does not have {}: it is restored from the backup of {}, and from the log that was collected after it",
            parsed.target, end.wall
        ));
        Ok(Self {
            note,
            last_log,
            ..self
        })
    }

    /// Returns whether the target lies in one database of one member.
    fn is_one_database(&self, parsed: &RestoreRequest) -> bool {
        let is_one_member = match chosen_members(&parsed.members).len() {
            0 => self
                .chain
                .last()
                .is_some_and(|layer| layer.manifest.members.len() == 1),
            count => count == 1,
        };
        is_one_member
            && match &parsed.target {
                Target::Source => false,
                Target::Databases(names) => names.len() == 1,
                Target::Tables(names) => names
                    .windows(2)
                    .all(|pair| pair[0].database == pair[1].database),
            }
    }

    /// Notes that the chain is not the one that began last.
    fn mention_chain(self) -> Self {
        let full = self
            .chain
            .last()
            .map_or("", |layer| &layer.manifest.path.full);
        let own = format!("the newest backup is an incremental of the older chain {full}");
        let note = Some(match &self.note {
            Some(note) => format!("{own}; {note}"),
            None => own,
        });
        Self { note, ..self }
    }

    /// Limits the chain to a state that is not the newest one.
    fn up_to(self, end: Hlc, parsed: &RestoreRequest) -> Self {
        let note = Some(format!(
            "the newest backup does not have {}: it is restored as of {}, from the last backup that has it",
            parsed.target, end.wall
        ));
        Self {
            note,
            request: PointRequest::Time(end),
            ..self
        }
    }
}

/// Returns whether a chain's earliest restore point is at or before a position. Always true for an
/// LSN, which a listing cannot judge.
fn begins_before(chain: &ChainSummary, position: Position) -> bool {
    match position {
        Position::Hlc(at) => chain.start.wall <= at.wall,
        _ => true,
    }
}

/// Returns whether a chain ends at or after a position. Always true for an LSN, which a listing
/// cannot judge.
fn ends_after(chain: &ChainSummary, position: Position) -> bool {
    match position {
        Position::Hlc(at) => chain.end.wall >= at.wall,
        _ => true,
    }
}

fn list_relations(plan: &RestorePlan) -> BTreeSet<(u16, RelationId)> {
    let mut all = BTreeSet::new();
    for member in &plan.members {
        all.extend(
            member
                .relations
                .iter()
                .map(|planned| (member.index, planned.relation.id)),
        );
    }
    all
}
