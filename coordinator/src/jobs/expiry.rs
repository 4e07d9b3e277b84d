//! Retention: decides which chains of a collection expire, and submits the job that removes them.
//!
//! The chains are read from the collection each time. The ledger records which are in use, and what
//! this cluster's encrypted chains contain, so no key is needed.

mod calendar;
pub(crate) mod clock;
mod contents;
mod decide;
pub(crate) mod expirer;
mod followers;
pub(crate) mod forecast;
mod lineage;
mod pins;
mod proof;
mod rule;
mod schedules;
mod succession;

use futures::{StreamExt, TryStreamExt};
use holdfast_client::Zone;
use holdfast_collection::{ChainSummary, CollectionStore, UnfinishedLayer, is_damage};
use holdfast_keys::KeyRing;
use holdfast_ledger::{ChainUse, Ledger};
use holdfast_proto::v1;
use holdfast_types::{
    ClusterId, Digest, ErrorCode, ExpireSpec, Fault, Hlc, JobSpec, LayerPath, Locality, Millis,
    RequestKey, SourceName, Target, Timestamp,
};
use std::collections::BTreeMap;

use self::calendar::Periods;
pub(crate) use self::contents::describe_scope;
use self::decide::{ChainFacts, Decision, KeepReason, decide, find_named, limit};
pub(crate) use self::followers::find_followers;
pub(crate) use self::forecast::{Forecast, ListedChain, forecast};
use self::lineage::lineage_of;
pub(crate) use self::lineage::lineage_of_schedule;
pub(crate) use self::pins::pin;
use self::proof::{Prover, keep_unreplaced};
use self::rule::ExpiryRule;
pub(crate) use self::schedules::{ExpiryOutcome, due_expiries, expire_copy, find_removals};
pub(crate) use self::succession::{
    EarlierChains, find_taken_up, open_collection, read_retention, record_retention,
};
use crate::core::{Core, MANY_CALLS_TIMEOUT, bounded_by};
use crate::encryption::{open_chain, read_ring};
use crate::location::Collection;
use crate::submit::{catch_up, earlier_job, own_key, propose};

/// The number of chains that are inspected at once.
const AT_ONCE: usize = 8;
/// The maximum number of attempts to decide, if another job intervenes.
const ATTEMPTS: usize = 3;
const DAY: u64 = 24 * 3600 * 1000;

/// Decides which chains of a collection expire, and starts the job that removes them. There is no
/// job for a dry run, or if no chain expires.
pub(crate) async fn expire(
    core: &Core,
    request: v1::ExpireBackupsRequest,
) -> Result<v1::ExpireBackupsResponse, Fault> {
    let key = own_key(&request.request_key)?;
    catch_up(core).await?;
    let now = core.env.clock.now();
    let named = Some(request.chain.trim_matches('/').to_owned()).filter(|name| !name.is_empty());
    let calendar = v1::Calendar::read_whole(request.keep_calendar);
    let rule = match named {
        None => ExpiryRule::read(&request.older_than, request.keep_fulls, calendar, now)?,
        Some(_)
            if request.older_than.is_empty() && request.keep_fulls == 0 && calendar.is_empty() =>
        {
            ExpiryRule::default()
        }
        Some(_) => {
            return Err(Fault::invalid("a chain is named, and a rule is given too")
                .hint("leave one of them out"));
        }
    };
    if let Some(earlier) = earlier_job(core, key.as_ref()) {
        return Ok(v1::ExpireBackupsResponse {
            job: earlier.job,
            existed: true,
            chains: Vec::new(),
        });
    }
    let collection = Collection::to_read(core, &request.collection, &request.more_collections)?;
    let named = match named {
        Some(name) if name.eq_ignore_ascii_case("LATEST") => {
            let store = core.open_existing(&collection).await?;
            let resolving = store.resolve_subdir(&name);
            Some(core.bounded("finding the newest chain", resolving).await?)
        }
        other => other,
    };
    let order = ExpiryRequest {
        collection: &collection,
        rule,
        zone: Zone::of_schedule(&request.time_zone)?,
        named,
        lineage: None,
        is_dry: request.dry_run,
        key,
        ring: read_ring(request.encryption)?,
        schedule_ring: KeyRing::default(),
    };
    let (chains, submitted) = carry_out(core, &order, now).await?;
    let submitted = submitted.unwrap_or_default();
    Ok(v1::ExpireBackupsResponse {
        job: submitted.job,
        existed: submitted.existed,
        chains: chains.iter().map(view).collect(),
    })
}

/// A collection, and the rule by which its chains expire.
struct ExpiryRequest<'a> {
    collection: &'a Collection,
    rule: ExpiryRule,
    /// The time zone of the rule's calendar.
    zone: Zone,
    /// The only chain to remove, instead of following the rule.
    named: Option<String>,
    /// Restricts the expiry to this lineage and to the remains of expired chains.
    lineage: Option<Digest>,
    /// Whether to only decide, without removing anything.
    is_dry: bool,
    key: Option<RequestKey>,
    /// The keys for encrypted chains. Only a chain that the ledger has no record of needs a key.
    ring: KeyRing,
    /// The keys of the schedule whose rule this is, for the chains that it has taken up.
    schedule_ring: KeyRing,
}

/// Decides on every chain, and starts the job that removes the expired ones, if there are any.
async fn carry_out(
    core: &Core,
    order: &ExpiryRequest<'_>,
    now: Timestamp,
) -> Result<(Vec<(StoredChain, Decision)>, Option<v1::SubmitJobResponse>), Fault> {
    let collection = order.collection;
    let store = core.open_existing(collection).await?;
    let what = format!("inspecting the chains of {collection}");
    let mut refusal = None;
    for _ in 0..ATTEMPTS {
        let looking = inspect_chains(core, &store, order, now);
        let mut found = bounded_by(MANY_CALLS_TIMEOUT, &what, looking).await?;
        if order.lineage.is_some() {
            let is_nobodys =
                |facts: &ChainFacts| facts.is_marked || facts.is_remains && facts.lineage.is_none();
            found.retain(|chain| is_nobodys(&chain.facts) || chain.facts.lineage == order.lineage);
        }
        let deciding = Box::pin(decide_on(core, order, &mut found, now));
        let mut decisions = bounded_by(MANY_CALLS_TIMEOUT, &what, deciding).await?;
        limit(&mut decisions, ExpireSpec::MOST_CHAINS);
        let those = |is_wanted: fn(&Decision) -> bool| {
            let chosen = found
                .iter()
                .zip(&decisions)
                .filter(|(_, decision)| is_wanted(decision));
            chosen
                .map(|(chain, _)| chain.facts.full.clone())
                .collect::<Vec<_>>()
        };
        let chains = those(Decision::needs_job);
        let shed = those(Decision::sheds);
        let decided = found.into_iter().zip(decisions).collect();
        if order.is_dry || chains.is_empty() {
            return Ok((decided, None));
        }
        let spec = JobSpec::Expire(ExpireSpec {
            collection: collection.to_string(),
            access: collection.access(&core.config.cluster_key),
            chains,
            shed,
            rule: order
                .named
                .as_ref()
                .map_or(order.rule.to_string(), |full| format!("NAMED '{full}'")),
            execution_locality: Locality::default(),
        });
        match propose(core, spec, order.key.clone(), now).await {
            Ok(submitted) => return Ok((decided, Some(submitted))),
            // One of the chains has come into use. The next attempt keeps it.
            Err(fault) if fault.code == ErrorCode::FailedPrecondition => refusal = Some(fault),
            Err(fault) => return Err(fault),
        }
    }
    Err(refusal.unwrap_or_else(|| Fault::internal("no expiry was started")))
}

/// Returns a decision for each chain. If the order names a chain, only that one stays in `chains`.
async fn decide_on(
    core: &Core,
    order: &ExpiryRequest<'_>,
    chains: &mut Vec<StoredChain>,
    now: Timestamp,
) -> Result<Vec<Decision>, Fault> {
    let facts: Vec<ChainFacts> = chains.iter().map(|chain| chain.facts.clone()).collect();
    let Some(full) = &order.named else {
        let mut decisions = decide(&facts, order.rule, now);
        keep_unreplaced(core, chains, &mut decisions, order.rule.calendar).await?;
        return Ok(decisions);
    };
    let named = chains.swap_remove(find_named(&facts, full, now)?);
    let decision = if named.facts.is_marked {
        Decision::IsFinished
    } else if named.facts.is_remains {
        Decision::IsRemains
    } else if named.facts.lineage.is_none() {
        Decision::IsLast(KeepReason::Unknown)
    } else {
        let others: Vec<_> = chains.iter().collect();
        let reason = Prover::new(core)
            .find_reason_to_keep(&named, &others)
            .await?;
        reason.map_or(Decision::Expires, Decision::IsLast)
    };
    *chains = vec![named];
    Ok(vec![decision])
}

/// A chain as it is stored in the collection.
struct StoredChain {
    facts: ChainFacts,
    /// The chain's collection, with the chain's key if the request gave it.
    store: CollectionStore,
    layers: u32,
    is_sealed: bool,
}

fn view((chain, decision): &(StoredChain, Decision)) -> v1::ExpiringChain {
    v1::ExpiringChain {
        subdir: chain.facts.full.clone(),
        end: match chain.layers {
            0 => String::new(),
            _ => chain.facts.end.to_string(),
        },
        layers: chain.layers,
        encrypted: chain.is_sealed,
        expires: decision.goes(),
        sheds: decision.sheds(),
        reason: decision.reason(),
    }
}

/// The ledger's facts about the chains of a collection.
struct LedgerChains {
    cluster: ClusterId,
    used: BTreeMap<String, ChainUse>,
    /// The source, target and number of stores of each chain that this cluster wrote.
    held: BTreeMap<String, (SourceName, Target, u16)>,
}

fn read_ledger_chains(ledger: &Ledger, address: &str) -> Result<LedgerChains, Fault> {
    let cluster = ledger.cluster().ok_or_else(|| {
        Fault::precondition("the cluster is not initialised").hint("run `holdfast init` once")
    })?;
    let used = ledger.chains_in_use(address).into_iter();
    let mut held: BTreeMap<String, (SourceName, Target, u16)> = BTreeMap::new();
    for layer in ledger.catalogue().of_collection(address) {
        let entry = held
            .entry(layer.path.full.clone())
            .or_insert_with(|| (layer.source.clone(), layer.target.clone(), layer.stores));
        entry.2 = entry.2.max(layer.stores);
        // The full determines the chain's source and target.
        if layer.path.incremental.is_none() {
            (entry.0, entry.1) = (layer.source.clone(), layer.target.clone());
        }
    }
    Ok(LedgerChains {
        cluster,
        used: used.map(|(chain, what)| (chain.to_owned(), what)).collect(),
        held,
    })
}

/// Inspects all chains. Returns the previously marked ones first, and then the others from oldest
/// to newest.
async fn inspect_chains(
    core: &Core,
    store: &CollectionStore,
    order: &ExpiryRequest<'_>,
    now: Timestamp,
) -> Result<Vec<StoredChain>, Fault> {
    let collection = order.collection;
    let address = collection.to_string();
    let known = core
        .replica
        .read(|ledger| read_ledger_chains(ledger, &address))?;
    let marked = store.expired().await?;
    let mut summaries = store.summaries().await?;
    let remains: BTreeMap<String, Hlc> = store.list_remains().await?.into_iter().collect();
    for (full, end) in &remains {
        if summaries.iter().all(|chain| chain.full != *full) {
            summaries.push(ChainSummary {
                full: full.clone(),
                start: *end,
                end: *end,
                layers: Vec::new(),
                is_sealed: false,
            });
        }
    }
    summaries.sort_by(|one, other| one.full.cmp(&other.full));
    let remains = &remains;
    let pins = &store.pins().await?;
    let recorded = &store.recorded_lineages().await?;
    let taken_up = &find_taken_up(core, store).await?;
    let followers = find_followers(core, store).await?;
    let used = |full: &str| {
        let by_ledger = known.used.get(full).map(ToString::to_string);
        by_ledger.or_else(|| followers.get(full).cloned())
    };
    let mut found = Vec::new();
    for full in marked {
        let mark = store.expiry_mark(&full).await?;
        let stores = mark.map_or(0, |mark| u16::try_from(mark.stores).unwrap_or(u16::MAX));
        found.push(StoredChain {
            facts: ChainFacts {
                is_marked: true,
                used: used(&full),
                obstacle: missing_stores(&known, store, &full, stores),
                full,
                ..ChainFacts::default()
            },
            store: store.clone(),
            layers: 0,
            is_sealed: false,
        });
    }
    let lock_days = collection.location().stores().iter();
    let lock_days = lock_days.map(|store| store.lock_days()).max().unwrap_or(0);
    let inspections = summaries.into_iter().map(|chain| {
        let known = &known;
        let used = used(&chain.full);
        async move {
            let full = chain.full.as_str();
            let new_lineage = taken_up.get(full).copied();
            let ring = match new_lineage {
                Some(_) if order.ring.is_empty() => &order.schedule_ring,
                _ => &order.ring,
            };
            let head = lineage(core, store, known, full, ring).await?;
            let is_remains = remains.contains_key(full);
            let locked_until = match lock_days {
                0 => None,
                _ if is_remains => None,
                days => store
                    .completed_at(full)
                    .await?
                    .map(|at| at.plus(Millis(days.saturating_mul(DAY))))
                    .filter(|until| *until > now),
            };
            let log_until = store.log_until(full).await?;
            // A chain that was taken up comes from a lost cluster, whose jobs no longer run. And no
            // job can add a layer to a chain without a full.
            let foreign = if new_lineage.is_some() || is_remains {
                None
            } else {
                foreign_claim(known, store.unfinished(full).await?)
            };
            Ok::<_, Fault>(StoredChain {
                facts: ChainFacts {
                    end: chain.end.wall,
                    log_until,
                    periods: Periods::of(chain.start.wall, &order.zone),
                    pin: pins.get(full).cloned(),
                    can_shed: order.rule.calendar.sheds && store.can_shed(full).await?,
                    lineage: new_lineage.or(head.lineage).or(recorded.get(full).copied()),
                    is_restorable: head.is_restorable && !is_remains,
                    is_remains,
                    is_marked: false,
                    used,
                    locked_until,
                    obstacle: foreign.or(missing_stores(known, store, full, head.stores)),
                    full: chain.full,
                },
                store: head.store,
                layers: u32::try_from(chain.layers.len()).unwrap_or(u32::MAX),
                is_sealed: chain.is_sealed,
            })
        }
    });
    let whole: Vec<StoredChain> = futures::stream::iter(inspections)
        .buffered(AT_ONCE)
        .try_collect()
        .await?;
    found.extend(whole);
    Ok(found)
}

/// The facts about a chain from its full's manifest, or from the ledger.
struct ChainHead {
    lineage: Option<Digest>,
    is_restorable: bool,
    /// A lower bound on the number of stores that hold part of the chain.
    stores: u16,
    /// The collection, with the chain's key if one was given.
    store: CollectionStore,
}

async fn lineage(
    core: &Core,
    store: &CollectionStore,
    known: &LedgerChains,
    full: &str,
    ring: &KeyRing,
) -> Result<ChainHead, Fault> {
    let name = |cluster: ClusterId, source: &SourceName, target: &Target| {
        Some(lineage_of(cluster, source, target))
    };
    let own = known.held.get(full);
    let by_ledger = own.and_then(|(source, target, _)| name(known.cluster, source, target));
    let path = LayerPath::full(full);
    let mut store = store.clone();
    let mut loaded = store.load_layer_unless_sealed(&path).await;
    if matches!(loaded, Ok(None)) && !ring.is_empty() {
        match open_chain(core, &store, full, ring).await {
            Ok(chain) => {
                store = chain.store;
                loaded = store.load_layer(&path).await.map(Some);
            }
            // An unresponsive key service may still have the key.
            Err(fault) if fault.is_retryable() => return Err(fault),
            // Other chains may have other keys.
            Err(_) => {}
        }
    }
    match loaded {
        Ok(Some(layer)) => {
            let manifest = &layer.manifest;
            Ok(ChainHead {
                lineage: name(manifest.cluster, &manifest.source, &manifest.target),
                is_restorable: true,
                stores: u16::try_from(manifest.tiers.len().saturating_add(1)).unwrap_or(u16::MAX),
                store,
            })
        }
        // The chain is encrypted. Without its key, only the existence of its manifest is known.
        Ok(None) => Ok(ChainHead {
            is_restorable: true,
            lineage: by_ledger,
            stores: 0,
            store,
        }),
        Err(fault) if is_damage(&fault) => Ok(ChainHead {
            is_restorable: false,
            lineage: by_ledger,
            stores: 0,
            store,
        }),
        Err(fault) => Err(fault),
    }
}

/// Returns an obstacle if a chain has more stores than were given, because it would be removed only
/// in part.
fn missing_stores(
    known: &LedgerChains,
    store: &CollectionStore,
    full: &str,
    stores: u16,
) -> Option<String> {
    let held = known.held.get(full).map_or(0, |(_, _, stores)| *stores);
    let needed = stores.max(held);
    let given = store.location().stores().len();
    (usize::from(needed) > given).then(|| {
        format!("it spans {needed} stores, but the request names {given}: give the URIs of all its stores")
    })
}

/// Returns an obstacle if another cluster has an unfinished backup in the chain. This cluster
/// cannot know whether it is still running.
fn foreign_claim(known: &LedgerChains, unfinished: Vec<UnfinishedLayer>) -> Option<String> {
    let mut foreign = unfinished.into_iter().filter(|begun| {
        // The ledger already tracks this cluster's own jobs.
        begun
            .claim
            .is_none_or(|claim| claim.cluster != known.cluster)
    });
    let begun = foreign.next()?;
    let whose = match begun.claim {
        Some(claim) => format!("job {} of cluster {}", claim.job, claim.cluster),
        None => "somebody".to_owned(),
    };
    Some(format!(
        "{whose} has started a backup on it; if that job no longer runs, remove {}/BACKUP-LOCK",
        begun.path
    ))
}
