//! Answers questions about the changes in a collection. Only a source understands them, so the leader
//! chooses the chains, and asks a worker for each of their members.

mod chains;
mod request;
mod undo;
mod views;

use holdfast_proto::{ChangeQuery, v1};
use holdfast_types::changes::{
    ChangeBucket, ChangeFilter, ChangeList, ListedTransaction, RowHistory, RowQuery, TransactionId,
};
use holdfast_types::{ErrorCode, Fault, MemberName};
use std::cmp::Reverse;

use self::chains::{ChainMember, ChainSearch};
use self::request::ChangeRequest;
use crate::access::call;
use crate::core::Core;

pub(crate) use request::Continuation;
pub(crate) use undo::{plan_undo, resolve_side, submit_undo};

const DEFAULT_LIMIT: u32 = 20;
const MAX_LIMIT: u32 = 1000;

fn read_limit(limit: u32, what: &str) -> Result<u32, Fault> {
    match limit {
        0 => Ok(DEFAULT_LIMIT),
        1..=MAX_LIMIT => Ok(limit),
        _ => Err(
            Fault::invalid(format!("more than {MAX_LIMIT} {what} are asked for"))
                .hint("ask for one part of the period after another"),
        ),
    }
}

/// Lists transactions.
pub(crate) async fn list_changes(
    core: &Core,
    request: v1::ListChangesRequest,
    continuation: Continuation,
) -> Result<v1::ListChangesResponse, Fault> {
    let parsed = ChangeRequest::read(core, request.scope, continuation)?;
    let limit = read_limit(request.limit, "transactions")?;
    let filter = ChangeFilter {
        scope: parsed.scope.clone(),
        transaction: parsed.transaction,
        kinds: request
            .kinds
            .iter()
            .map(|kind| kind.parse())
            .collect::<Result<_, _>>()?,
        min_rows: request.min_rows,
        is_by_size: request.largest,
        // One more shows whether the list is cut.
        limit: limit + 1,
        buckets: if request.buckets == 0 {
            0
        } else {
            read_limit(request.buckets, "buckets")?
        },
    };
    let mut search = ChainSearch::begin(core, &parsed).await?;
    let mut buckets = vec![ChangeBucket::default(); filter.buckets as usize];
    let (mut found, mut notes, mut kept_until): (Vec<(MemberName, ListedTransaction)>, _, _) =
        (Vec::new(), Vec::new(), None);
    while let Some(members) = search.next_chain().await? {
        for (member, list) in search
            .ask_all::<ChangeList>(members, &ChangeQuery::List(filter.clone()))
            .await?
        {
            for (sum, bucket) in buckets.iter_mut().zip(list.buckets) {
                sum.rows.add(bucket.rows);
                sum.schema_changes += bucket.schema_changes;
            }
            found.extend(
                list.transactions
                    .into_iter()
                    .map(|it| (member.name().clone(), it)),
            );
            notes.extend(list.notes);
            kept_until = kept_until.max(list.kept_until);
        }
    }
    // The logs of two chains overlap for a moment.
    found.sort_by_key(|(member, it)| (Reverse(it.rank()), member.clone()));
    found.dedup();
    notes.extend(search.finish()?);
    Ok(v1::ListChangesResponse {
        has_more: found.len() > limit as usize,
        transactions: found
            .iter()
            .take(limit as usize)
            .map(|(member, it)| views::transaction(member, it))
            .collect(),
        buckets: views::buckets(&parsed.scope, &buckets),
        notes,
        kept_until: kept_until.map(|it| it.to_string()).unwrap_or_default(),
        continuation: String::new(),
    })
}

/// Returns the versions of a row.
pub(crate) async fn show_row(
    core: &Core,
    request: v1::ShowRowRequest,
    continuation: Continuation,
) -> Result<v1::ShowRowResponse, Fault> {
    let parsed = ChangeRequest::read(core, request.scope, continuation)?;
    let read_column = |text: &String| {
        text.split_once('=')
            .map(|(name, value)| (name.trim().to_owned(), value.to_owned()))
    };
    let key: Option<Vec<_>> = request.key.iter().map(read_column).collect();
    let (Some(key), 1, None) = (key, parsed.scope.tables.len(), parsed.transaction) else {
        return Err(Fault::invalid(
            "a row is named by one table, and by column=value for each column of its key",
        ));
    };
    let limit = read_limit(request.limit, "versions")?;
    let query = ChangeQuery::Row(RowQuery {
        scope: parsed.scope.clone(),
        key,
        limit,
    });
    let mut search = ChainSearch::begin(core, &parsed).await?;
    let (mut versions, mut notes, mut missing, mut has_table) =
        (Vec::new(), Vec::new(), None, false);
    while let Some(members) = search.next_chain().await? {
        for mut member in members {
            // The server of the backup is only a help, so it is no error if it cannot be used.
            match member.connect_to(core, &request.source, call::check_restore_into) {
                Err(fault) if !request.source.is_empty() => return Err(fault),
                _ => {}
            }
            match search.ask::<RowHistory>(&member, &query).await {
                Ok(history) => {
                    versions.extend(
                        history
                            .versions
                            .into_iter()
                            .map(|it| (member.name().clone(), it)),
                    );
                    notes.extend(history.notes);
                    has_table = true;
                }
                Err(fault) if fault.code == ErrorCode::NotFound => missing = Some(fault),
                Err(fault) => return Err(fault),
            }
        }
    }
    notes.extend(search.finish()?);
    if let Some(fault) = missing.filter(|_| !has_table) {
        return Err(fault);
    }
    notes.dedup();
    versions.sort_by_key(|(member, (it, _))| (member.clone(), it.summary.commit));
    versions.dedup_by_key(|(member, (it, _))| (member.clone(), it.summary.commit));
    let newest = versions.into_iter().rev().take(limit as usize).rev();
    let view = |(member, (transaction, change))| v1::RowVersion {
        transaction: Some(views::transaction(&member, &transaction)),
        change: Some(views::row_change(change)),
    };
    Ok(v1::ShowRowResponse {
        versions: newest.map(view).collect(),
        notes,
        continuation: String::new(),
    })
}

/// Finds a transaction in the newest chain that has it.
async fn find_transaction(
    search: &mut ChainSearch<'_>,
    id: TransactionId,
) -> Result<(ChainMember, ListedTransaction), Fault> {
    let mut filter = ChangeFilter {
        scope: search.request.scope.clone(),
        transaction: Some(id),
        kinds: Vec::new(),
        min_rows: 0,
        is_by_size: false,
        limit: 1,
        buckets: 0,
    };
    filter.scope.tables.clear();
    let (query, mut kept_until) = (ChangeQuery::List(filter), None);
    while let Some(members) = search.next_chain().await? {
        let mut found = Vec::new();
        for (member, list) in search.ask_all::<ChangeList>(members, &query).await? {
            kept_until = kept_until.max(list.kept_until);
            found.extend(list.transactions.into_iter().map(|it| (member.clone(), it)));
        }
        if found.len() > 1 {
            let places = Vec::from_iter(found.iter().map(|(member, it)| {
                format!("database {} of member {}", it.database, member.name())
            }));
            return Err(Fault::invalid(format!(
                "several transactions have the id {id}: in {}",
                places.join(", and in ")
            ))
            .hint("name the member or the database"));
        }
        if let Some(only) = found.pop() {
            return Ok(only);
        }
    }
    let mut why = search.finish()?;
    why.push(match kept_until {
        Some(until) => format!("it has the changes until {until}"),
        None => {
            "it has kept no changes: those need a recovery point, or revision history".to_owned()
        }
    });
    Err(Fault::not_found(format!(
        "the collection has no transaction {id} that changed rows; {}",
        why.join("; ")
    ))
    .hint("list the transactions with `holdfast changes`"))
}
