//! Finds the transactions that a request names.

use holdfast_proto::ChangeQuery;
use holdfast_types::changes::{ChangeList, ListedTransaction, TransactionId, TransactionSummary};
use holdfast_types::{ErrorCode, Fault, Timestamp};
use std::collections::BTreeSet;

use super::chains::{ChainMember, ChainSearch};

/// The number of transactions that an error names.
const MAX_NAMED: usize = 10;

/// Transactions of one database.
pub(crate) struct FoundTransactions {
    /// The chains, newest first, from the chain of the last transaction to the chain of the first.
    pub(crate) chains: Vec<ChainMember>,
    /// Oldest first, and never empty.
    pub(crate) listed: Vec<ListedTransaction>,
}

/// Finds each transaction in the newest chain that has it.
pub(crate) async fn find_transactions(
    search: &mut ChainSearch<'_>,
) -> Result<FoundTransactions, Fault> {
    let mut missing: BTreeSet<_> = search.request.transactions.iter().copied().collect();
    let mut filter = search.request.filter();
    filter.scope.tables.clear();
    filter.limit = u32::try_from(missing.len()).unwrap_or(u32::MAX);
    let query = ChangeQuery::List(filter);
    let mut found = FoundTransactions {
        chains: Vec::new(),
        listed: Vec::new(),
    };
    let mut kept_until = None;
    while let Some(members) = search.next_chain().await? {
        let wanted = missing.clone();
        for (member, list) in search.ask_all::<ChangeList>(members, &query).await? {
            kept_until = kept_until.max(list.kept_until);
            let mut own = list.transactions;
            own.retain(|transaction| transaction.summary.ids().any(|id| wanted.contains(&id)));
            for id in own.iter().flat_map(|transaction| transaction.summary.ids()) {
                missing.remove(&id);
            }
            found.add(member, own)?;
        }
        if missing.is_empty() {
            found.check_former_server(search, &query).await?;
            found
                .listed
                .sort_by_key(|transaction| transaction.summary.commit);
            found
                .listed
                .dedup_by_key(|transaction| transaction.summary.commit);
            return Ok(found);
        }
    }
    Err(describe_missing(&missing, search.finish()?, kept_until))
}

impl FoundTransactions {
    /// Refuses a number that the server before a move has given to another transaction.
    async fn check_former_server(
        &self,
        search: &mut ChainSearch<'_>,
        query: &ChangeQuery,
    ) -> Result<(), Fault> {
        let Some(oldest) = self.chains.last() else {
            return Ok(());
        };
        if !search.has_former_server(oldest).await? {
            return Ok(());
        }
        while let Some(mut members) = search.next_chain().await? {
            members.retain(|member| member.precedes(oldest));
            let lists = match search.ask_all::<ChangeList>(members, query).await {
                // Nothing could be undone from that chain, so the number means the present server's.
                Err(fault) if fault.code == ErrorCode::Corrupted => continue,
                lists => lists?,
            };
            for former in lists.iter().flat_map(|(_, list)| &list.transactions) {
                let mut listed = self.listed.iter().map(|own| &own.summary);
                let former = &former.summary;
                if let Some(own) = listed.find(|own| own.id() == former.id()) {
                    return Err(describe_ambiguity([former, own]));
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, member: ChainMember, listed: Vec<ListedTransaction>) -> Result<(), Fault> {
        let known = self.chains.first().map(|chain| chain.name().clone());
        let name = member.name().clone();
        if known
            .as_ref()
            .map_or(!listed.is_empty(), |known| *known == name)
        {
            self.chains.push(member);
        }
        for next in listed {
            let first = self.listed.first().unwrap_or(&next);
            let first_member = known.as_ref().unwrap_or(&name);
            if first.database != next.database || *first_member != name {
                let message = format!(
                    "such transactions are in database {} of member {first_member}, and in database {} of member {name}",
                    first.database, next.database
                );
                return Err(Fault::invalid(message).hint("name the member or the database"));
            }
            self.listed.push(next);
        }
        Ok(())
    }
}

fn describe_ambiguity(both: [&TransactionSummary; 2]) -> Fault {
    let [former, present] = both.map(|own| {
        let commit = TransactionId::Commit(own.commit.unwrap_or_default());
        format!("{commit} of {}", own.time)
    });
    let number = both[0].number.unwrap_or_default();
    let message = format!(
        "two transactions have the number {number}: {former} on the former server, and {present}"
    );
    Fault::precondition(message).hint("write one of these two commits instead of the number")
}

fn describe_missing(
    missing: &BTreeSet<TransactionId>,
    mut why: Vec<String>,
    kept_until: Option<Timestamp>,
) -> Fault {
    why.push(match kept_until {
        Some(until) => format!("it has the changes until {until}"),
        None => {
            "it has kept no changes: those need a recovery point, or revision history".to_owned()
        }
    });
    let ids: Vec<_> = missing
        .iter()
        .take(MAX_NAMED)
        .map(ToString::to_string)
        .collect();
    Fault::not_found(format!(
        "the collection has no transaction {} that changed rows or definitions; {}",
        ids.join(" or "),
        why.join("; ")
    ))
    .hint("list the transactions with `holdfast changes`; it lacks those that a paused or failing follow job has not stored, which `holdfast health` shows, those in a gap between two chains, and those that changed only unlogged tables or tables that a publication did not have yet")
}
