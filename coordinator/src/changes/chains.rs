//! Opens the chains that may have the changes of a period, and asks workers about them.

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_collection::{ChainSelection, ChainSummary, CollectionStore, Freshness};
use holdfast_format::{Chain, ManifestMember};
use holdfast_proto::{ChangeOrder, ChangeQuery, WorkerRequest, to_json};
use holdfast_types::{
    Digest, Fault, JobSpec, Locality, MemberName, Resolved, RestoreJob, RestoreMember, RestoreSpec,
    SourceName, Target, Timestamp,
};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

use super::request::{ChangeRequest, STORE_SILENCE};
use crate::core::{Core, bounded_by};
use crate::encryption::OpenChain;
use crate::kept_links;
use crate::stored_location::for_worker;
use crate::submit::{catch_up, identify};
use crate::worker_requests::member_checks::no_leader;
use crate::worker_requests::{ask_until_answered, unconnected_member};

/// The number of the newest chains that are searched.
const MAX_CHAINS: usize = 1000;

/// The number of chains that are opened, or of members that are asked, at once.
const AT_ONCE: usize = 8;

/// One member of one chain.
#[derive(Debug, Clone)]
pub(crate) struct ChainMember {
    /// Names this member and all the chain's own layers. The member has no address until
    /// [`Self::connect_to`] is called.
    pub(crate) spec: RestoreSpec,
    /// The end of the chain's full.
    pub(crate) start: Timestamp,
    /// The system id of its server.
    server: Option<u64>,
    is_only_member: bool,
    /// The file of links that its source keeps.
    pub(crate) kept_links: String,
}

impl ChainMember {
    pub(crate) fn name(&self) -> &MemberName {
        &self.spec.members[0].from
    }

    /// Whether it is the same member as one of a later chain, but on another server.
    pub(crate) fn precedes(&self, later: &Self) -> bool {
        self.name() == later.name() && self.server != later.server
    }

    /// Gives the member the address of its counterpart in the named source, or else in the source
    /// that was backed up.
    pub(crate) fn connect_to(
        &mut self,
        core: &Core,
        source: &str,
        check_right: fn(&SourceName) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let name = if source.is_empty() {
            self.spec.source.clone()
        } else {
            source.parse()?
        };
        check_right(&name)?;
        let (_, source) = core.replica.read(|ledger| identify(ledger, &name))?;
        let is_only = self.is_only_member && source.members.len() == 1;
        let counterpart = if source.kind == self.spec.kind {
            let mut members = source.members.into_iter();
            members.find(|member| is_only || member.name == *self.name())
        } else {
            None
        };
        let Some(member) = counterpart else {
            let message = format!(
                "source {name} has no {} member named {}",
                self.spec.kind,
                self.name()
            );
            return Err(Fault::precondition(message)
                .hint("register the server under the name that it has in the backup"));
        };
        (self.spec.source, self.spec.members[0].member) = (name, member);
        Ok(())
    }
}

/// Goes through the chains of a request, from the newest backwards.
pub(crate) struct ChainSearch<'a> {
    core: &'a Core,
    pub(crate) request: &'a ChangeRequest,
    store: CollectionStore,
    /// All chains of the collection, oldest first.
    summaries: Vec<ChainSummary>,
    /// The chains that are still to be searched, oldest first.
    remaining: Vec<ChainSummary>,
    /// Why chains could not be read.
    failures: Vec<Fault>,
    has_opened: bool,
    /// Whether the next chain is wanted even if it has ended before the period.
    pub(crate) needs_earlier: bool,
    /// The names of the members and databases in the opened chains.
    members: BTreeSet<MemberName>,
    databases: BTreeSet<String>,
}

impl<'a> ChainSearch<'a> {
    pub(crate) async fn begin(core: &'a Core, request: &'a ChangeRequest) -> Result<Self, Fault> {
        catch_up(core).await?;
        let what = format!("reading the chains in {}", request.collection);
        let reading = async {
            let store = core.open_existing(&request.collection).await?;
            let store = store.with_cache(Freshness::Recent);
            store.summaries().await.map(|summaries| (store, summaries))
        };
        let (store, mut remaining) = bounded_by(STORE_SILENCE, what, Box::pin(reading)).await?;
        if remaining.is_empty() {
            return Err(Fault::not_found(format!(
                "{} has no backup",
                request.collection
            )));
        }
        let summaries = remaining.clone();
        remaining.retain(|chain| chain.start.wall <= request.scope.until);
        let surplus = remaining.len().saturating_sub(MAX_CHAINS);
        remaining.drain(..surplus);
        let oldest = remaining.first().map(|chain| chain.start.wall);
        let unread = oldest.filter(|start| surplus > 0 && request.scope.since < *start);
        let unread = unread.map(|start| {
            Fault::invalid(format!(
                "the chains before {start}, because a search covers {MAX_CHAINS}; choose an earlier end"
            ))
        });
        Ok(Self {
            core,
            request,
            store,
            summaries,
            remaining,
            failures: unread.into_iter().collect(),
            has_opened: false,
            needs_earlier: false,
            members: BTreeSet::new(),
            databases: BTreeSet::new(),
        })
    }

    /// Returns the requested members of the next chain.
    pub(crate) async fn next_chain(&mut self) -> Result<Option<Vec<ChainMember>>, Fault> {
        self.open_next(1).await
    }

    /// Like [`Self::next_chain`], for several chains at once.
    pub(crate) async fn next_chains(&mut self) -> Result<Option<Vec<ChainMember>>, Fault> {
        self.open_next(AT_ONCE).await
    }

    async fn open_next(&mut self, count: usize) -> Result<Option<Vec<ChainMember>>, Fault> {
        let mut found: Option<Vec<_>> = None;
        while found.is_none() && !self.remaining.is_empty() {
            // The newest chain is wanted even if it has ended before the period.
            let count = if self.has_opened { count } else { 1 };
            let wanted = self.take_wanted(count).await?;
            let loading = wanted.iter().map(|chain| Box::pin(self.load(chain)));
            for (chain, loaded) in wanted.iter().zip(join_all(loading).await) {
                match loaded.and_then(|loaded| self.list_members(chain, &loaded)) {
                    Ok(members) => found.get_or_insert_default().extend(members),
                    Err(fault) if fault.is_retryable() => return Err(fault),
                    Err(fault) => self
                        .failures
                        .push(fault.context(format_args!("chain {}", chain.full))),
                }
            }
        }
        Ok(found)
    }

    /// Takes up to `count` of the remaining chains, and passes over those that have ended before the period.
    async fn take_wanted(&mut self, count: usize) -> Result<Vec<ChainSummary>, Fault> {
        let mut wanted = Vec::new();
        let mut rest = self.remaining.len();
        let newest_first = self.remaining.iter().rev();
        let checks: Vec<_> = newest_first.map(|chain| self.is_wanted(chain)).collect();
        let mut answers = stream::iter(checks).buffered(AT_ONCE);
        while wanted.len() < count
            && let Some(is_wanted) = answers.try_next().await?
        {
            rest -= 1;
            wanted.extend(is_wanted.then(|| self.remaining[rest].clone()));
        }
        drop(answers);
        self.remaining.truncate(rest);
        Ok(wanted)
    }

    async fn is_wanted(&self, chain: &ChainSummary) -> Result<bool, Fault> {
        let since = self.request.scope.since;
        if !self.has_opened || self.needs_earlier || chain.end.wall >= since {
            return Ok(true);
        }
        let what = format!("listing the collected log in {}", self.request.collection);
        let listing = Box::pin(self.store.log_until(&chain.full));
        Ok(self.core.bounded(what, listing).await? >= Some(since))
    }

    /// Returns the same member in up to `count` later chains, oldest first. Leaves out chains that
    /// cannot be opened, for example because they have another key.
    pub(crate) async fn open_following(
        &mut self,
        member: &ChainMember,
        count: usize,
    ) -> Result<Vec<ChainMember>, Fault> {
        let following = self
            .summaries
            .iter()
            .filter(|chain| member.start < chain.start.wall);
        let mut found = Vec::new();
        for chain in following.take(count).cloned().collect::<Vec<_>>() {
            match Box::pin(self.open(&chain)).await {
                Ok(members) => found.extend(
                    members
                        .into_iter()
                        .find(|candidate| candidate.name() == member.name()),
                ),
                Err(fault) if fault.is_retryable() => return Err(fault),
                Err(fault) => {
                    tracing::debug!(%fault, chain = %chain.full, "a later chain is not read")
                }
            }
        }
        Ok(found)
    }

    /// Returns whether the oldest of the remaining chains has a member on another server, as before a move.
    pub(crate) async fn has_former_server(&mut self, member: &ChainMember) -> Result<bool, Fault> {
        let Some(oldest) = self.remaining.first().cloned() else {
            return Ok(false);
        };
        match Box::pin(self.open(&oldest)).await {
            Ok(members) => Ok(members.iter().any(|own| own.precedes(member))),
            Err(fault) if fault.is_retryable() => Err(fault),
            Err(_) => Ok(true),
        }
    }

    async fn open(&mut self, summary: &ChainSummary) -> Result<Vec<ChainMember>, Fault> {
        let loaded = self.load(summary).await?;
        self.list_members(summary, &loaded)
    }

    async fn load(&self, summary: &ChainSummary) -> Result<(OpenChain, Chain), Fault> {
        let core = self.core;
        let request = self.request;
        let open = request
            .keys
            .open(core, &request.collection, &self.store, &summary.full)
            .await?;
        let chosen = ChainSelection {
            full: summary.full.clone(),
            last: None,
        };
        let chain = core
            .bounded("reading the manifests", open.store.load_chosen(&chosen))
            .await?;
        Ok((open, chain))
    }

    fn list_members(
        &mut self,
        summary: &ChainSummary,
        (open, chain): &(OpenChain, Chain),
    ) -> Result<Vec<ChainMember>, Fault> {
        let core = self.core;
        let request = self.request;
        let newest = &chain
            .last()
            .ok_or_else(|| Fault::not_found("it has no layer"))?
            .manifest;
        if !newest.kind.is_logged() {
            let message = format!(
                "a source of kind {} has no transactions to list or undo",
                newest.kind
            );
            return Err(Fault::unsupported(message).hint("restore it as of a time instead"));
        }
        self.has_opened = true;
        if newest.end < summary.end && request.scope.since < summary.end.wall {
            self.failures.push(Fault::corrupted(format!(
                "the backups of chain {} after {}, because a manifest is missing or damaged",
                summary.full, newest.end.wall
            )));
        }
        let mut members = Vec::new();
        for held in newest
            .members
            .iter()
            .filter(|member| self.note_member(member))
        {
            let name = &held.name;
            let mut databases = held.databases();
            let identity = databases.find_map(|own| held.identify_database(&own.name.database));
            let member = unconnected_member(core, &newest.source, name);
            let spec = RestoreSpec {
                source: newest.source.clone(),
                kind: newest.kind,
                members: vec![RestoreMember {
                    member,
                    from: name.clone(),
                }],
                target: Target::Source,
                collection: request.collection.to_string(),
                access: request.collection.access(&core.config.cluster_key),
                layers: chain
                    .layers()
                    .map(|layer| (layer.manifest.path.clone(), layer.digest))
                    .collect(),
                as_of: newest.end.into(),
                renamed: BTreeMap::new(),
                tables: BTreeMap::new(),
                into_existing: true,
                execution_locality: Locality::default(),
                part_size: 1,
                encryption: open.key.clone(),
                job: RestoreJob::default(),
                resolved: Resolved::default(),
            };
            members.push(ChainMember {
                spec,
                start: summary.start.wall,
                server: identity.map(|identity| identity.system_id),
                is_only_member: newest.members.len() == 1,
                kept_links: kept_links::find(core, chain),
            });
        }
        Ok(members)
    }

    /// Remembers a member's names, and returns whether the request is about it.
    fn note_member(&mut self, member: &ManifestMember) -> bool {
        let databases: BTreeSet<_> = member
            .databases()
            .map(|relation| relation.name.database.clone())
            .collect();
        let has_database = self
            .request
            .scope
            .database
            .as_ref()
            .map_or(!databases.is_empty(), |database| {
                databases.contains(database)
            });
        self.members.insert(member.name.clone());
        self.databases.extend(databases);
        has_database
            && self
                .request
                .member
                .as_ref()
                .is_none_or(|name| *name == member.name)
    }

    /// Returns notes on the chains that could not be read.
    ///
    /// # Errors
    /// If that is all of them, or if none has the requested member or database.
    pub(crate) fn finish(&mut self) -> Result<Vec<String>, Fault> {
        if !self.has_opened {
            return self.failures.drain(..).next().map_or(Ok(Vec::new()), Err);
        }
        let lacks = |what: &str, name: String, names: Vec<&str>| {
            Err(Fault::not_found(format!("the backup has no {what} {name}"))
                .hint(format!("it has {}", names.join(", "))))
        };
        match (&self.request.member, &self.request.scope.database) {
            (Some(name), _) if !self.members.contains(name) => lacks(
                "member",
                name.to_string(),
                self.members.iter().map(MemberName::as_str).collect(),
            ),
            (_, Some(name)) if !self.databases.contains(name) => lacks(
                "database",
                name.clone(),
                self.databases.iter().map(String::as_str).collect(),
            ),
            _ => Ok(self
                .failures
                .iter()
                .map(|fault| format!("not read: {}", fault.message))
                .collect()),
        }
    }

    /// Describes the parts of the period that lie between two chains, and that neither has.
    pub(crate) async fn describe_gaps(&self) -> Result<Vec<String>, Fault> {
        let scope = &self.request.scope;
        let what = format!("listing the collected log in {}", self.request.collection);
        let mut gaps = Vec::new();
        let mut covered_until = None;
        for (chain, next) in self.summaries.iter().zip(self.summaries.iter().skip(1)) {
            let mut start = chain.end.wall.max(covered_until.unwrap_or_default());
            let end = next.start.wall;
            let is_gap = |start| start < end && start < scope.until && scope.since < end;
            if is_gap(start) {
                let listing = self.store.log_until(&chain.full);
                let log_until = self.core.bounded(&what, listing).await?;
                start = start.max(log_until.unwrap_or_default());
            }
            if is_gap(start) {
                gaps.push(format!(
                    "the changes from {start} to {end} were not kept: one chain had ended before the next began"
                ));
            }
            covered_until = Some(start);
        }
        Ok(gaps)
    }

    /// Says where the newest chain ends, if that is before the period does.
    pub(crate) async fn describe_end(&self) -> Result<Option<String>, Fault> {
        let until = self.request.scope.until;
        let Some(newest) = self.summaries.last().filter(|own| own.end.wall < until) else {
            return Ok(None);
        };
        let what = format!("listing the collected log in {}", self.request.collection);
        let listing = self.store.log_until(&newest.full);
        let log_until = self.core.bounded(what, listing).await?;
        let end = newest.end.wall.max(log_until.unwrap_or_default());
        Ok((end < until).then(|| format!("the collection has the changes until {end}")))
    }

    /// Has a worker near a member answer a question, however long that takes.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        member: &ChainMember,
        query: &ChangeQuery,
    ) -> Result<T, Fault> {
        let core = self.core;
        let present = core.current_term.handle().ok_or_else(no_leader)?;
        let spec = JobSpec::Restore(member.spec.clone());
        // Resolve external connections, because workers do not know them.
        let JobSpec::Restore(mut spec) = core
            .replica
            .read(|ledger| for_worker(ledger, &core.config.cluster_key, &spec))?
        else {
            return Err(Fault::internal("expected the specification of a restore"));
        };
        // A layer that is added meanwhile must not start the work again.
        let question = (
            self.request.continuation.to_string(),
            &spec.collection,
            spec.layers.first(),
            &spec.source,
            member.name(),
            query,
        );
        let id = Digest::of(&to_json(&question));
        let place = spec.members[0].member.locality.clone();
        // An order has them in its query.
        let later_chains = std::mem::take(&mut spec.resolved.later_chains);
        let query = ChangeQuery::Extended {
            query: Box::new(query.clone()),
            later_chains,
        };
        let request = WorkerRequest::Changes(Box::new(ChangeOrder { id, spec, query }));
        ask_until_answered(core, &present.term, &place, request).await
    }

    pub(crate) async fn ask_all<T: DeserializeOwned>(
        &self,
        members: Vec<ChainMember>,
        query: &ChangeQuery,
    ) -> Result<Vec<(ChainMember, T)>, Fault> {
        self.ask_each(members, query).await.into_iter().collect()
    }

    /// Like [`Self::ask_all`], with an outcome for each member.
    pub(crate) async fn ask_each<T: DeserializeOwned>(
        &self,
        members: Vec<ChainMember>,
        query: &ChangeQuery,
    ) -> Vec<Result<(ChainMember, T), Fault>> {
        let asking = stream::iter(members).map(|member| async move {
            self.ask(&member, query)
                .await
                .map(|answer| (member, answer))
        });
        asking.buffered(AT_ONCE).collect().await
    }
}
