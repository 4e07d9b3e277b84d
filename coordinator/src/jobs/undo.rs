//! Plans and submits undos, and finds the state on either side of a transaction.

use holdfast_ledger::{Job, Ledger};
use holdfast_proto::{ChangeQuery, fault_to_wire, v1};
use holdfast_types::changes::{ListedTransaction, RowFilter, TransactionSide};
use holdfast_types::undo::{LaterChain, OnConflict, TransactionChoice, Undo, UndoPart, UndoPlan};
use holdfast_types::{
    ErrorCode, Fault, Hlc, JobSpec, LostCommits, Lsn, Millis, RestoreJob, SourceName, Target,
    Timestamp, UndoExtent, check_shortfalls,
};

use crate::access::call;
use crate::changes::chains::{ChainMember, ChainSearch};
use crate::changes::request::{ChangeRequest, Continuation, check_patterns, read_kinds};
use crate::changes::transactions::find_transactions;
use crate::changes::views;
use crate::core::Core;
use crate::last_commits::with_last_changes;
use crate::submit::{catch_up, earlier_job, own_key, propose};

/// The number of chains that one undo reads.
const MAX_CHAINS: usize = 32;

/// An undo, and the member that it writes to.
struct ResolvedUndo {
    member: ChainMember,
    undo: Undo,
    transaction: Option<ListedTransaction>,
}

impl ResolvedUndo {
    async fn find(
        core: &Core,
        search: &mut ChainSearch<'_>,
        request: &v1::UndoRequest,
        check_right: fn(&SourceName) -> Result<(), Fault>,
    ) -> Result<Self, Fault> {
        let parsed = search.request;
        check_patterns(&request.exclude_tables)?;
        let mut undo = Undo {
            scope: parsed.scope.clone(),
            commit: None,
            exclude_tables: request.exclude_tables.clone(),
            on_conflict: Some(&request.on_conflict)
                .filter(|text| !text.is_empty())
                .map(|text| text.parse())
                .transpose()?
                .unwrap_or_default(),
            fires_triggers: request.fire_triggers,
            into_db: Some(request.into_db.clone()).filter(|name| !name.is_empty()),
            allows_other_database: request
                .other_database
                .unwrap_or(!request.into_db.is_empty()),
            part: read_part(request)?,
            customer: v1::Customer::read(request.customer.as_ref())?,
        };
        let mut transaction = None;
        let mut chains = if parsed.transactions.is_empty() {
            check_period(parsed, &undo)?;
            if !undo.customer.is_empty() && !parsed.has_until {
                undo.scope.until = parsed.continuation.now;
            }
            if !undo.customer.is_empty() && undo.part == UndoPart::Whole && request.kinds.is_empty()
            {
                undo.part = UndoPart::Deletions;
            }
            search.needs_earlier = matches!(undo.part, UndoPart::DroppedColumns(_));
            find_period(search).await?
        } else if undo.part == UndoPart::Whole {
            let mut found = find_transactions(search).await?;
            narrow_to(&mut undo, &found.listed);
            if undo.commit.is_some() {
                transaction = found.listed.pop();
            }
            found.chains
        } else {
            let message = "named transactions cannot be combined with filters or dropped columns";
            return Err(Fault::invalid(message).hint("give a period instead of the transactions"));
        };
        // The later chains show which rows were moved or replaced since.
        if let Some(newest) = chains.first() {
            let room = MAX_CHAINS.saturating_sub(chains.len());
            let following = search.open_following(newest, room).await?;
            chains.splice(..0, following.into_iter().rev());
        }
        if let Some(newest) = chains.first() {
            undo.customer.add_kept_links(&newest.kept_links);
        }
        let mut member = join_chains(chains)?;
        if !undo.allows_other_database {
            core.replica
                .read(|ledger| check_not_lost(ledger, &member, &undo))?;
        }
        member.connect_to(core, &request.into_source, check_right)?;
        Ok(Self {
            member,
            undo,
            transaction,
        })
    }

    fn job(&self, accept: Vec<String>) -> JobSpec {
        let mut spec = self.member.spec.clone();
        spec.target = self
            .undo
            .scope
            .database
            .clone()
            .map_or(Target::Source, |database| Target::Databases(vec![database]));
        spec.as_of = Hlc::at(self.undo.scope.since).into();
        spec.job = RestoreJob::Undo {
            undo: Box::new(self.undo.clone()),
            accept,
        };
        JobSpec::Restore(spec)
    }
}

/// Refuses changes that begin or end among the commits that an incremental has found to be lost.
fn check_not_lost(ledger: &Ledger, member: &ChainMember, undo: &Undo) -> Result<(), Fault> {
    let is_of_collection = |job: &&Job| {
        let spec = job.spec().as_backup();
        spec.is_some_and(|spec| spec.collection == member.spec.collection)
    };
    let jobs = ledger.jobs().filter(is_of_collection);
    for (name, LostCommits { first, last, .. }) in jobs.flat_map(Job::list_lost_commits) {
        // A period begins just before its first commit.
        let begins_there = (first.minus(Millis(1))..last).contains(&undo.scope.since);
        let ends_there = (first..=last).contains(&undo.scope.until);
        if name == member.name() && (begins_there || ends_there) {
            let message = format!(
                "the server went back in time, and has lost the commits from {first} to {last}, so they cannot be undone"
            );
            return Err(Fault::precondition(message).hint(
                "choose changes before or after that time; a newer transaction may have the same number",
            ));
        }
    }
    Ok(())
}

fn read_part(request: &v1::UndoRequest) -> Result<UndoPart, Fault> {
    let choice = TransactionChoice {
        commits: Vec::new(),
        kinds: read_kinds(&request.kinds)?,
        min_rows: request.min_rows,
        rows: RowFilter {
            columns: request.columns.clone(),
            condition: request.condition.clone(),
        },
    };
    let has_filters = choice != TransactionChoice::default();
    match (has_filters, request.dropped_columns.as_slice()) {
        (false, []) => Ok(UndoPart::Whole),
        (true, []) => Ok(UndoPart::Transactions(choice)),
        (false, names) => Ok(UndoPart::DroppedColumns(names.to_vec())),
        (true, _) => Err(
            Fault::invalid("dropped columns cannot be combined with filters")
                .hint("undo one after the other"),
        ),
    }
}

/// Refuses a request that might undo far more than was meant.
fn check_period(request: &ChangeRequest, undo: &Undo) -> Result<(), Fault> {
    let has_tables = !request.scope.tables.is_empty();
    let has_period = request.has_since && request.has_until;
    let has_customer = !undo.customer.is_empty();
    let message = match undo.part {
        UndoPart::DroppedColumns(_) if has_customer => {
            "a dropped column comes back for all customers"
        }
        _ if has_customer && !request.has_since => "name a transaction, or the start of a period",
        _ if has_customer => return Ok(()),
        UndoPart::Whole if !has_period || !has_tables => {
            "name a transaction, or else tables and both ends of a period"
        }
        UndoPart::Transactions(_) if !has_period => "filters need both ends of a period",
        UndoPart::DroppedColumns(_) if !has_tables => "name the table that has lost the column",
        _ => return Ok(()),
    };
    Err(Fault::invalid(message).hint("list the changes with `holdfast changes`"))
}

/// Makes an undo one of exactly these transactions.
fn narrow_to(undo: &mut Undo, listed: &[ListedTransaction]) {
    let summaries = || listed.iter().map(|transaction| &transaction.summary);
    let starts = summaries().map(|summary| summary.since.unwrap_or(summary.time).minus(Millis(1)));
    let scope = &mut undo.scope;
    scope.since = starts.min().unwrap_or(scope.since);
    scope.until = summaries()
        .map(|summary| summary.time)
        .max()
        .unwrap_or(scope.until);
    scope.database = listed
        .first()
        .map(|transaction| transaction.database.clone());
    match summaries()
        .filter_map(|summary| summary.commit)
        .collect::<Vec<_>>()
    {
        commits if commits.len() == 1 => undo.commit = Some(commits[0]),
        commits => {
            undo.part = UndoPart::Transactions(TransactionChoice {
                commits,
                ..TransactionChoice::default()
            });
        }
    }
}

/// Finds the only member of each chain, back to the newest chain that starts before a period. An
/// older chain counts too if it has kept growing, as a followed chain does after a plain full.
async fn find_period(search: &mut ChainSearch<'_>) -> Result<Vec<ChainMember>, Fault> {
    let since = search.request.scope.since;
    // A database of a full may have ended before the full itself. The source knows that.
    let mut chains = Vec::new();
    while let Some(mut members) = search.next_chain().await? {
        if members.len() > 1 {
            let names = members
                .iter()
                .map(|member| member.name().as_str())
                .collect::<Vec<_>>()
                .join(", ");
            return Err(
                Fault::invalid(format!("the backup has several members: {names}"))
                    .hint("name one of them"),
            );
        }
        chains.append(&mut members);
        search.needs_earlier &= chains.last().is_none_or(|chain| since < chain.start);
    }
    search.finish()?;
    if chains.is_empty() {
        return Err(Fault::new(
            ErrorCode::NotCovered,
            format!("no backup precedes {since}"),
        ));
    }
    Ok(chains)
}

/// Returns the oldest of some chains, which are given newest first, with the others as its later ones.
fn join_chains(mut chains: Vec<ChainMember>) -> Result<ChainMember, Fault> {
    if chains.len() > MAX_CHAINS {
        let message = format!("the period has more than {MAX_CHAINS} full backups");
        return Err(Fault::invalid(message).hint("undo one part after another, the latest first"));
    }
    let mut oldest = chains
        .pop()
        .ok_or_else(|| Fault::internal("an undo has no chain"))?;
    chains.retain(|chain| chain.name() == oldest.name());
    let later = chains.into_iter().rev().map(|chain| LaterChain {
        layers: chain.spec.layers,
        key: chain.spec.encryption,
    });
    oldest.spec.resolved.later_chains = later.collect();
    Ok(oldest)
}

/// Compares an undo with the live rows.
pub(crate) async fn plan_undo(
    core: &Core,
    request: v1::UndoRequest,
    continuation: Continuation,
) -> Result<v1::UndoPlan, Fault> {
    let parsed = ChangeRequest::read(core, request.scope.clone(), continuation)?;
    let mut search = ChainSearch::begin(core, &parsed).await?;
    let resolved =
        ResolvedUndo::find(core, &mut search, &request, call::check_restore_into).await?;
    let query = ChangeQuery::Plan {
        undo: resolved.undo.clone(),
        with_script: request.script,
        accept: request.accept.clone(),
        conflicts_after: request.conflicts_after,
    };
    let plan: UndoPlan = search.ask(&resolved.member, &query).await?;
    let refusal = check_plan(&plan, &resolved.undo, &request).err();
    let has_end = parsed.has_until || !resolved.undo.customer.is_empty();
    let is_period = has_end && parsed.transactions.is_empty();
    let until = is_period.then(|| resolved.undo.scope.until.to_string());
    Ok(v1::UndoPlan {
        refusal: refusal.as_ref().map(fault_to_wire),
        until: until.unwrap_or_default(),
        description: resolved.job(request.accept.clone()).describe(),
        extent: UndoExtent::of(&resolved.undo).as_str().to_owned(),
        transaction: resolved
            .transaction
            .as_ref()
            .map(|listed| views::transaction(resolved.member.name(), listed)),
        source: resolved.member.spec.source.to_string(),
        ..views::plan(resolved.member.name(), plan)
    })
}

/// Fails as the job of a plan would. A script checks conflicts and rights when it runs.
fn check_plan(plan: &UndoPlan, undo: &Undo, request: &v1::UndoRequest) -> Result<(), Fault> {
    let has_conflicts = plan.tables.iter().any(|table| table.conflicts > 0);
    if !request.script && has_conflicts && undo.on_conflict == OnConflict::Stop {
        let hint = "--on-conflict merge sets back only the values that nobody has written since; \
             --on-conflict skip leaves the conflicting rows as they are; --on-conflict \
             overwrite sets those rows back, and loses the later writes";
        return Err(Fault::precondition("conflicts stop the undo; nothing was changed").hint(hint));
    }
    let checked = match plan.blockers.first().filter(|_| !request.script) {
        Some(blocker) => Err(Fault::precondition(blocker.clone())),
        None => check_shortfalls(&plan.shortfalls, &request.accept),
    };
    checked.map_err(|fault| fault.context("nothing was changed"))
}

/// Starts the job of an undo.
pub(crate) async fn submit_undo(
    core: &Core,
    request: v1::UndoRequest,
    continuation: Continuation,
) -> Result<v1::SubmitJobResponse, Fault> {
    let key = own_key(&request.request_key)?;
    catch_up(core).await?;
    if let Some(earlier) = earlier_job(core, key.as_ref()) {
        return Ok(earlier);
    }
    let parsed = ChangeRequest::read(core, request.scope.clone(), continuation)?;
    let finding = async {
        let mut search = ChainSearch::begin(core, &parsed).await?;
        ResolvedUndo::find(core, &mut search, &request, call::check_undo_into).await
    };
    let resolved = continuation.limit(finding, |_| Err(too_slow())).await?;
    propose(
        core,
        resolved.job(request.accept.clone()),
        key,
        core.env.clock.now(),
    )
    .await
}

fn too_slow() -> Fault {
    Fault::new(
        ErrorCode::DeadlineExceeded,
        "the transaction was not found in time",
    )
    .hint("name it by the LSN of its commit, which `holdfast changes --json` shows")
}

/// Replaces a side of a transaction in a restore's `as_of`. Returns a note for the requester.
///
/// "Before" becomes the last time that excludes the transaction. Like any time, this also covers
/// the other members, and may give a complete point. "After" becomes an LSN, because no time is
/// certain to include the transaction.
pub(crate) async fn resolve_side(
    core: &Core,
    request: &mut v1::SubmitRestoreRequest,
) -> Result<Option<String>, Fault> {
    let Some(side) = TransactionSide::read(&request.as_of) else {
        return Ok(None);
    };
    let member = match request.members.as_slice() {
        [only] => only.split('=').next().unwrap_or_default(),
        _ => "",
    };
    let scope = v1::ChangeScope {
        collection: request.from.clone(),
        more_collections: request.more_from.clone(),
        encryption: request.encryption.clone(),
        member: member.to_owned(),
        transaction: side.transaction.to_string(),
        ..v1::ChangeScope::default()
    };
    let find = |continuation: Continuation| {
        let parsed = ChangeRequest::read(core, Some(scope.clone()), continuation);
        let finding =
            async move { find_transactions(&mut ChainSearch::begin(core, &parsed?).await?).await };
        continuation.limit(finding, |_| Err(too_slow()))
    };
    let found = with_last_changes(core, Some(&scope), find, |_| false).await?;
    let member = &found.chains[0];
    let summary = &found.listed[0].summary;
    if side.is_after || summary.since.is_some() {
        request.as_of =
            Lsn::at(summary.commit.unwrap_or_default() + u64::from(side.is_after)).to_string();
        if request.members.is_empty() {
            request.members.push(member.name().to_string());
        }
    } else {
        request.as_of =
            Timestamp::from_micros(summary.time.as_micros().saturating_sub(1)).to_string();
    }
    Ok(Some(format!("{side} is {}", request.as_of)))
}
