//! Answers questions about the changes in a collection. Only a source understands them, so the leader
//! chooses the chains, and asks a worker for each of their members.

pub(crate) mod chains;
pub(crate) mod request;
pub(crate) mod transactions;
pub(crate) mod views;

use holdfast_proto::{ChangeQuery, v1};
use holdfast_types::changes::{
    ChangeBucket, ChangeFilter, ChangeList, ListedTransaction, RowFilter, RowHistory, RowQuery,
};
use holdfast_types::{ErrorCode, Fault, MemberName, Timestamp};
use std::cmp::Reverse;

use self::chains::ChainSearch;
use self::request::{ChangeRequest, read_kinds};
use crate::access::call;
use crate::core::Core;

pub(crate) use request::Continuation;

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

fn name_missing_server(fault: Fault) -> Fault {
    if fault.code != ErrorCode::NotFound {
        return fault;
    }
    Fault::invalid("a condition needs a server to evaluate it")
        .hint("name one with --server, or register the source that was backed up")
}

/// Lists transactions.
pub(crate) async fn list_changes(
    core: &Core,
    request: v1::ListChangesRequest,
    continuation: Continuation,
) -> Result<v1::ListChangesResponse, Fault> {
    let parsed = ChangeRequest::read(core, request.scope, continuation)?;
    let limit = read_limit(request.limit, "transactions")?;
    let mut filter = ChangeFilter {
        kinds: read_kinds(&request.kinds)?,
        rows: RowFilter {
            columns: request.columns,
            condition: request.condition,
        },
        min_rows: request.min_rows,
        customer: v1::Customer::read(request.customer.as_ref())?,
        is_by_size: request.largest,
        // One extra transaction shows whether the list is truncated.
        limit: limit + 1,
        buckets: if request.buckets == 0 {
            0
        } else {
            read_limit(request.buckets, "buckets")?
        },
        ..parsed.filter()
    };
    let mut search = ChainSearch::begin(core, &parsed).await?;
    let mut buckets = vec![ChangeBucket::default(); filter.buckets as usize];
    let mut found: Vec<(MemberName, ListedTransaction)> = Vec::new();
    let mut notes = Vec::new();
    let mut kept_until = None;
    let mut deletions = Vec::new();
    let mut has_kept_links = false;
    while let Some(mut members) = search.next_chains().await? {
        if !has_kept_links && let Some(newest) = members.first() {
            filter.customer.add_kept_links(&newest.kept_links);
            has_kept_links = true;
        }
        if !filter.rows.condition.is_empty() {
            for member in &mut members {
                let connected = member.connect_to(core, &request.source, call::check_restore_into);
                connected.map_err(name_missing_server)?;
            }
        }
        let query = ChangeQuery::List(filter.clone());
        for answer in search.ask_each::<ChangeList>(members, &query).await {
            let (member, list) = match answer {
                // A schedule has replaced the damaged chain, and the newer ones have answered.
                Err(fault) if fault.code == ErrorCode::Corrupted && kept_until.is_some() => {
                    notes.push(format!("an older chain is not read: {}", fault.message));
                    continue;
                }
                answer => answer?,
            };
            for (sum, bucket) in buckets.iter_mut().zip(list.buckets) {
                sum.rows.add(bucket.rows);
                sum.schema_changes += bucket.schema_changes;
            }
            found.extend(
                list.transactions
                    .into_iter()
                    .map(|transaction| (member.name().clone(), transaction)),
            );
            let view = |(database, deletion)| views::deletion(member.name(), database, deletion);
            deletions.extend(list.deletions.into_iter().map(view));
            notes.extend(list.notes);
            kept_until = kept_until.max(list.kept_until);
        }
    }
    // The logs of two chains overlap for a moment.
    found.sort_by_key(|(member, transaction)| (Reverse(transaction.rank()), member.clone()));
    found.dedup();
    deletions.sort_by_key(|own| {
        (
            Reverse(own.time.parse::<Timestamp>().ok()),
            own.table.clone(),
            own.key.clone(),
        )
    });
    deletions.dedup();
    if deletions.len() > limit as usize {
        deletions.truncate(limit as usize);
        notes.push(format!("only the newest {limit} deletions are listed"));
    }
    notes.dedup();
    notes.extend(search.finish()?);
    if kept_until.is_some() && parsed.transactions.is_empty() {
        notes.extend(search.describe_gaps().await?);
    }
    Ok(v1::ListChangesResponse {
        has_more: found.len() > limit as usize,
        transactions: found
            .iter()
            .take(limit as usize)
            .map(|(member, transaction)| views::transaction(member, transaction))
            .collect(),
        buckets: views::buckets(&parsed.scope, &buckets),
        notes,
        deletions,
        of_customer: !filter.customer.is_empty(),
        kept_until: kept_until.map(|time| time.to_string()).unwrap_or_default(),
        continuation: String::new(),
    })
}

/// Whether a chain may have refused a row because its table had another key then, or none.
fn is_about_key(fault: &Fault) -> bool {
    [ErrorCode::InvalidArgument, ErrorCode::FailedPrecondition].contains(&fault.code)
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
    let (Some(key), 1, []) = (key, parsed.scope.tables.len(), &parsed.transactions[..]) else {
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
    let mut versions = Vec::new();
    let mut notes = Vec::new();
    let mut missing = None;
    let mut has_table = false;
    // The earlier chains that lack the table.
    let mut lacking = Vec::new();
    while let Some(members) = search.next_chain().await? {
        for mut member in members {
            // The history can be read without the backup's server. So a failure counts only if the
            // request names a source.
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
                            .map(|version| (member.name().clone(), version)),
                    );
                    notes.extend(history.notes);
                    has_table = true;
                }
                Err(fault) if fault.code == ErrorCode::NotFound => {
                    lacking.extend(has_table.then(|| (member.name().clone(), member.start)));
                    missing = Some(fault);
                }
                Err(fault)
                    if has_table
                        && (is_about_key(&fault) || fault.code == ErrorCode::Corrupted) =>
                {
                    notes.push(format!(
                        "not read in the chain of {}: {}",
                        member.start, fault.message
                    ));
                }
                Err(fault) => return Err(fault),
            }
        }
    }
    notes.extend(search.finish()?);
    if !has_table && let Some(fault) = missing {
        return Err(fault);
    }
    let has_versions = |member: &MemberName| versions.iter().any(|(own, _)| own == member);
    if let Some((_, start)) = lacking.iter().find(|(member, _)| has_versions(member)) {
        notes.push(format!(
            "the chain of {start} has no such table: if it was renamed, ask for its former name too"
        ));
    }
    notes.dedup();
    notes.extend(search.describe_gaps().await?);
    notes.extend(search.describe_end().await?);
    versions.sort_by_key(|(member, (transaction, _))| (member.clone(), transaction.summary.commit));
    versions
        .dedup_by_key(|(member, (transaction, _))| (member.clone(), transaction.summary.commit));
    if versions.len() > limit as usize {
        notes.push(format!("only the newest {limit} versions are listed"));
    }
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
