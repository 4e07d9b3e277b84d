//! Gets a server's last commits into the collection, for requests that mean the newest state.
//!
//! A follower that works stores them when it is asked. If it does not, the server itself is asked whether
//! it has any. Only a server that answers, and has such commits, stops the request.

mod decision;
pub(crate) mod incremental;
pub(crate) mod removal;
mod servers;
mod waiting;

use futures::future::try_join_all;
use holdfast_ledger::Job;
use holdfast_proto::v1;
use holdfast_types::{
    AsOf, ErrorCode, Fault, JobSpec, LogRemainder, MemberName, Millis, Shortfall, SourceName,
    Target, Timestamp, name_server,
};

use self::decision::{Decision, Lack, ServerAnswer, decide};
use self::waiting::LogWait;
use crate::changes::Continuation;
use crate::core::Core;
use crate::followed_chain::FollowedChain;
use crate::location::Collection;
use crate::read_keys::ReadKeys;

/// The age from which a time needs no wait for a follower. It allows for a server's wrong clock.
const SETTLED_AFTER: Millis = Millis(5 * 60_000);

/// The part of a chain whose last commits a request needs.
#[derive(Debug)]
pub(crate) struct CommitScope<'a> {
    pub(crate) target: &'a Target,
    /// Empty: all.
    pub(crate) members: Vec<&'a MemberName>,
    /// The source that the request writes to. Without a cluster, that is the only server that can be asked.
    pub(crate) destination: Option<&'a SourceName>,
    /// Whether the user has named the chain, and so means its own database, whatever has taken its place.
    pub(crate) names_chain: bool,
    pub(crate) purpose: CommitPurpose,
}

/// What the last commits are needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitPurpose {
    /// A user gets the newest state or changes.
    Result,
    /// Nothing is written, so a follower that works is not waited for.
    DryRun,
    /// The holds are about to be dropped, so only what they retain matters.
    Removal,
}

impl<'a> CommitScope<'a> {
    fn of(target: &'a Target, purpose: CommitPurpose) -> Self {
        Self {
            target,
            members: Vec::new(),
            destination: None,
            names_chain: false,
            purpose,
        }
    }
}

/// How the collection of the last commits has ended.
#[derive(Debug, Default)]
pub(crate) struct LastCommits {
    /// One for each database whose server has commits that the collection lacks.
    pub(crate) shortfalls: Vec<Shortfall>,
    /// Describes each server that does not answer.
    pub(crate) lost_servers: Vec<String>,
    /// Describes each database whose follower cannot make complete points.
    pub(crate) hindrances: Vec<String>,
    /// Whether a database that answers has got no complete point. What the log does not cover is then older than on
    /// the server.
    pub(crate) lacks_point: bool,
    /// Whether a follower has stored nothing, and its server has no later row. It may have a later migration or large
    /// object.
    lacks_segment: bool,
    /// One for each database whose server has shown such a change. A backup removes them.
    without_backup: Vec<Shortfall>,
    /// Whether any log was seen to grow.
    pub(crate) has_grown: bool,
}

impl LastCommits {
    fn add(&mut self, lack: Lack) {
        match lack {
            Lack::Rows(shortfall) => self.shortfalls.push(shortfall),
            Lack::Backup(shortfall) => {
                self.lacks_segment = true;
                self.without_backup.extend(shortfall);
            }
        }
    }

    /// Returns the outcome for a request that has got no backup.
    pub(crate) fn without_backup(mut self) -> Self {
        self.shortfalls.append(&mut self.without_backup);
        self
    }

    /// Whether a backup may get more of a target than the followers have stored.
    pub(crate) fn needs_backup(&self, target: &Target) -> bool {
        // A log that reaches the present may well cover single tables.
        self.lacks_segment || self.lacks_point && !matches!(target, Target::Tables(_))
    }
}

/// Has the followers of some chains store the commits so far.
pub(crate) async fn collect(
    core: &Core,
    chains: &[FollowedChain],
    scope: &CommitScope<'_>,
) -> Result<LastCommits, Fault> {
    let collecting = chains.iter().map(|chain| collect_chain(core, chain, scope));
    let mut all = LastCommits::default();
    for outcome in try_join_all(collecting).await? {
        all.shortfalls.extend(outcome.shortfalls);
        all.lost_servers.extend(outcome.lost_servers);
        all.hindrances.extend(outcome.hindrances);
        all.lacks_point |= outcome.lacks_point;
        all.lacks_segment |= outcome.lacks_segment;
        all.without_backup.extend(outcome.without_backup);
        all.has_grown |= outcome.has_grown;
    }
    all.lost_servers.dedup();
    Ok(all)
}

async fn collect_chain(
    core: &Core,
    chain: &FollowedChain,
    scope: &CommitScope<'_>,
) -> Result<LastCommits, Fault> {
    let layer = chain.load_last_layer(core).await?;
    let mut wait = LogWait::begin(core, chain, &layer, scope, None).await?;
    let hindrances = wait.list_late().iter().filter_map(|log| {
        let why = chain.find_followed(core, log)?.hindrance?;
        Some(format!(
            "database {} gets no complete point: {why}",
            log.name
        ))
    });
    let mut outcome = LastCommits {
        hindrances: hindrances.collect(),
        ..LastCommits::default()
    };
    wait.wait_while_growing().await?;
    let answers = servers::ask(core, chain, &layer, scope, wait.list_late()).await?;
    let mut awaited = Vec::new();
    for (log, answer) in wait.take_late().into_iter().zip(&answers) {
        let state = wait.read_follower_state(&log);
        if let ServerAnswer::Lost(fault) = answer {
            let server = name_server(log.member.as_str());
            let note = format!("{server} does not answer: {}", fault.message);
            outcome.lost_servers.push(note);
        }
        if scope.purpose == CommitPurpose::Removal
            && let ServerAnswer::Remainder(
                remainder @ (LogRemainder::NoHold | LogRemainder::Replaced),
            ) = answer
        {
            outcome.lacks_point |= *remainder == LogRemainder::Replaced;
            continue;
        }
        if scope.names_chain && *answer == ServerAnswer::Remainder(LogRemainder::Replaced) {
            continue;
        }
        match decide(&log.name, &state, answer) {
            Decision::GoOn => {}
            Decision::End(lack) => outcome.add(lack),
            Decision::Wait(lack) => awaited.push((log, lack)),
        }
    }
    let finishing = awaited.into_iter().map(|(mut log, lack)| {
        let wait = &wait;
        async move {
            let is_stored = wait.wait_to_the_limit(&mut log).await?;
            Ok::<_, Fault>((!is_stored).then_some(lack))
        }
    });
    for lack in try_join_all(finishing).await?.into_iter().flatten() {
        outcome.add(lack);
    }
    outcome.has_grown = wait.has_grown();
    outcome.lacks_point |= wait.lacks_point();
    if scope.purpose != CommitPurpose::Removal && has_successor(core, chain) {
        outcome.shortfalls.clear();
        outcome.without_backup.clear();
    }
    Ok(outcome)
}

/// Returns whether a chain's follower has ended, and a later chain of its collection is followed instead.
fn has_successor(core: &Core, chain: &FollowedChain) -> bool {
    let follows_later = |job: &Job| matches!(job.spec().as_ref(), JobSpec::Follow(spec) if spec.collection == chain.collection && spec.path.full > chain.full);
    chain.read_follower(core, |_| ()).is_none()
        && core
            .replica
            .read(|ledger| ledger.open_jobs().any(follows_later))
}

/// Returns whether any process has followed a chain after the end of its last layer.
pub(crate) async fn is_followed_elsewhere(
    core: &Core,
    chain: &FollowedChain,
    layer_end: Timestamp,
) -> Result<bool, Fault> {
    let what = format!("listing the collected log in {}", chain.collection);
    let listing = async {
        let (marks, log_end) = futures::try_join!(
            chain.store.list_follower_marks(),
            chain.store.log_until(&chain.full)
        )?;
        let marks = marks.into_iter().filter(|mark| mark.full == chain.full);
        Ok(marks.map(|mark| mark.until).max().max(log_end))
    };
    Ok(core.bounded(what, Box::pin(listing)).await? > Some(layer_end))
}

/// Returns the label of a schedule that promises a recovery point in a collection.
pub(crate) fn find_promising_schedule(core: &Core, collection: &str) -> Option<String> {
    core.replica.read(|ledger| {
        let promising = ledger.schedules().find(|schedule| {
            let template = &schedule.template;
            template.collection == collection && template.options.recovery_point.is_some()
        });
        promising.map(|schedule| schedule.label.clone())
    })
}

/// Gives the followers of a collection a moment to store the changes that a scope covers. The answer of the
/// query then says where the log ends, so nothing is refused here. Returns whether a log has grown.
pub(crate) async fn wait_for_changes(core: &Core, scope: Option<&v1::ChangeScope>) -> bool {
    let Some(scope) = scope.filter(|scope| scope.continuation.is_empty()) else {
        return false;
    };
    // The query itself reports a scope or a collection that cannot be read.
    let waiting = Box::pin(wait_for_scope(core, scope));
    waiting.await.unwrap_or(false)
}

/// Runs a query about a period after [`wait_for_changes`]. A query about transactions waits only if it finds none,
/// or if its answer `is_doubtful`.
pub(crate) async fn with_last_changes<T, Query: Future<Output = Result<T, Fault>>>(
    core: &Core,
    scope: Option<&v1::ChangeScope>,
    query: impl Fn(Continuation) -> Query,
    is_doubtful: impl Fn(&T) -> bool,
) -> Result<T, Fault> {
    let first = Continuation::of(core, scope)?;
    if scope.is_none_or(|scope| scope.transaction.is_empty()) {
        wait_for_changes(core, scope).await;
        return query(first).await;
    }
    let answer = query(first).await;
    let may_be_early = match &answer {
        Ok(answer) => is_doubtful(answer),
        Err(fault) => fault.code == ErrorCode::NotFound,
    };
    if may_be_early && wait_for_changes(core, scope).await {
        // With the first continuation, the workers would repeat their answers.
        return query(Continuation::of(core, scope)?).await;
    }
    answer
}

async fn wait_for_scope(core: &Core, scope: &v1::ChangeScope) -> Result<bool, Fault> {
    let now = core.env.clock.now();
    let until = match scope.until.as_str() {
        "" => None,
        text => Some(text.parse::<AsOf>()?.instant(now)?.wall),
    };
    if until.is_some_and(|until| until.plus(SETTLED_AFTER) < now) {
        return Ok(false);
    }
    let stores = Collection::to_restore(core, &scope.collection, &scope.more_collections)?;
    let collection = stores.to_string();
    let mut chains = FollowedChain::open_own(core, |spec| spec.collection == collection).await?;
    if chains.is_empty() {
        let store = core.open_existing(&stores).await?;
        let marks = core.bounded("listing the followers", store.list_follower_marks());
        let newest = marks.await?.into_iter().max_by_key(|mark| mark.until);
        let Some(mark) = newest.filter(|mark| mark.until > now) else {
            return Ok(false);
        };
        let keys = ReadKeys::parse(scope.encryption.clone())?;
        chains.push(FollowedChain {
            store: keys.open(core, &stores, &store, &mark.full).await?.store,
            collection,
            full: mark.full,
        });
    }
    let target = match scope.database.as_str() {
        "" => Target::Source,
        name => Target::Databases(vec![name.to_owned()]),
    };
    let commits = CommitScope::of(&target, CommitPurpose::Result);
    let mut has_grown = false;
    for chain in &chains {
        let layer = chain.load_last_layer(core).await?;
        let mut wait = LogWait::begin(core, chain, &layer, &commits, until).await?;
        wait.wait_while_growing().await?;
        wait.wait_while_running().await?;
        has_grown |= wait.has_grown();
    }
    Ok(has_grown)
}
