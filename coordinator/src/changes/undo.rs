//! Plans and submits undos, and finds the state on either side of a transaction.

use holdfast_proto::{ChangeQuery, v1};
use holdfast_types::changes::{ListedTransaction, TransactionSide};
use holdfast_types::undo::{Undo, UndoPlan};
use holdfast_types::{ErrorCode, Fault, Hlc, JobSpec, Lsn, Millis, SourceName, Target, Timestamp};

use super::chains::{ChainMember, ChainSearch};
use super::request::{ChangeRequest, Continuation, check_patterns};
use super::{find_transaction, views};
use crate::access::call;
use crate::core::Core;
use crate::submit::{catch_up, earlier_job, own_key, propose};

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
                .filter(|it| !it.is_empty())
                .map(|it| it.parse())
                .transpose()?
                .unwrap_or_default(),
            fires_triggers: request.fire_triggers,
            into_db: Some(request.into_db.clone()).filter(|it| !it.is_empty()),
            allows_other_database: request
                .other_database
                .unwrap_or(!request.into_db.is_empty()),
        };
        let (mut member, transaction) = match parsed.transaction {
            Some(id) => {
                let (member, found) = find_transaction(search, id).await?;
                let (time, scope) = (found.summary.time, &mut undo.scope);
                (scope.since, scope.until) =
                    (found.summary.since.unwrap_or(time).minus(Millis(1)), time);
                (scope.database, undo.commit) =
                    (Some(found.database.clone()), found.summary.commit);
                (member, Some(found))
            }
            None if parsed.has_period && !parsed.scope.tables.is_empty() => {
                (find_period(search).await?, None)
            }
            None => {
                let message = "name a transaction, or else tables and both ends of a period";
                return Err(
                    Fault::invalid(message).hint("list the transactions with `holdfast changes`")
                );
            }
        };
        member.connect_to(core, &request.into_source, check_right)?;
        Ok(Self {
            member,
            undo,
            transaction,
        })
    }

    fn job(&self) -> JobSpec {
        let mut spec = self.member.spec.clone();
        spec.target = self
            .undo
            .scope
            .database
            .clone()
            .map_or(Target::Source, |it| Target::Databases(vec![it]));
        spec.as_of = Hlc::at(self.undo.scope.since).into();
        spec.job_options.undo = Some(Box::new(self.undo.clone()));
        JobSpec::Restore(spec)
    }
}

/// Finds the only member of the newest chain that starts before a period.
async fn find_period(search: &mut ChainSearch<'_>) -> Result<ChainMember, Fault> {
    let since = search.request.scope.since;
    // A database of a full may have ended before the full itself. The source knows that.
    let mut oldest = None;
    while let Some(mut members) = search.next_chain().await? {
        if members.len() > 1 {
            let names = Vec::from_iter(members.iter().map(|it| it.name().as_str())).join(", ");
            return Err(
                Fault::invalid(format!("the backup has several members: {names}"))
                    .hint("name one of them"),
            );
        }
        oldest = members.pop().or(oldest);
        if oldest.as_ref().is_some_and(|it| it.start <= since) {
            break;
        }
    }
    search.finish()?;
    oldest.ok_or_else(|| Fault::new(ErrorCode::NotCovered, format!("no backup precedes {since}")))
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
    };
    let plan: UndoPlan = search.ask(&resolved.member, &query).await?;
    Ok(v1::UndoPlan {
        description: resolved.job().describe(),
        transaction: resolved
            .transaction
            .as_ref()
            .map(|it| views::transaction(resolved.member.name(), it)),
        source: resolved.member.spec.source.to_string(),
        ..views::plan(plan)
    })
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
    propose(core, resolved.job(), key, core.env.clock.now()).await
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
/// Before a transaction is the last time that excludes it. Like any time, that also covers the other
/// members, and may give a complete point. No time is certain to include it, so after it is an LSN.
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
    let continuation = Continuation::of(core, None)?;
    let parsed = ChangeRequest::read(core, Some(scope), continuation)?;
    let finding = async {
        find_transaction(
            &mut ChainSearch::begin(core, &parsed).await?,
            side.transaction,
        )
        .await
    };
    let (member, ListedTransaction { summary, .. }) =
        continuation.limit(finding, |_| Err(too_slow())).await?;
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
