//! Stores a source's last commits before its holds are dropped.

use holdfast_ledger::Ledger;
use holdfast_proto::v1;
use holdfast_types::{Fault, ScheduledLayer, Shortfall, SourceName, Target, check_shortfalls};

use super::{CommitPurpose, CommitScope, collect};
use crate::core::Core;
use crate::followed_chain::FollowedChain;

/// Has the source's followers store the commits so far. Returns the schedules that must run once more, because
/// no job follows their holds, or makes complete points.
///
/// # Errors
/// The shortfall `last-commits`. Unlike a restore, a removal is also stopped by a server that does not answer.
pub(crate) async fn collect_before_removal(
    core: &Core,
    removal: &v1::SourceRemoval,
) -> Result<Vec<u64>, Fault> {
    let source: SourceName = removal.source.parse()?;
    let is_removed =
        |collection: &str| removal.collection.is_empty() || removal.collection == collection;
    let collecting = async {
        let chains = FollowedChain::open_own(core, |spec| {
            spec.source == source && is_removed(&spec.collection)
        });
        collect(
            core,
            &chains.await?,
            &CommitScope::of(&Target::Source, CommitPurpose::Removal),
        )
        .await
    };
    let outcome = Box::pin(collecting).await;
    let needs_backup = outcome
        .as_ref()
        .is_ok_and(|outcome| outcome.needs_backup(&Target::Source));
    let shortfalls = match outcome {
        Ok(mut outcome) => {
            let remedy = format!(
                "try again when it answers, or if it is lost run `holdfast unprotect {source} --server-is-lost`"
            );
            let lost = outcome.lost_servers.iter();
            outcome
                .shortfalls
                .extend(lost.map(|what| Shortfall::new(Shortfall::LAST_COMMITS, what, &remedy)));
            outcome.shortfalls
        }
        Err(fault) => vec![Shortfall::new(
            Shortfall::LAST_COMMITS,
            fault.message,
            fault.hint.unwrap_or_default(),
        )],
    };
    check_shortfalls(&shortfalls, &removal.accept).map_err(|fault| {
        fault.context(format_args!("the last commits of {source} are not stored"))
    })?;
    Ok(core
        .replica
        .read(|ledger| list_last_backups(ledger, &source, needs_backup, is_removed)))
}

/// Lists the schedules of incrementals whose chains have a hold, and no follower that gives a whole state.
fn list_last_backups(
    ledger: &Ledger,
    source: &SourceName,
    needs_backup: bool,
    is_removed: impl Fn(&str) -> bool,
) -> Vec<u64> {
    let schedules = ledger.schedules().filter(|schedule| {
        let template = &schedule.template;
        let has_hold = ledger.holds().any(|hold| {
            let chain = hold.chain.as_ref();
            hold.source == *source
                && hold.releasing.is_none()
                && chain.is_some_and(|chain| chain.collection == template.collection)
        });
        template.source == *source
            && is_removed(&template.collection)
            && schedule.layer == ScheduledLayer::Incremental
            && !schedule.waits_for_full
            && has_hold
            && (needs_backup || ledger.follower_of(template).is_none())
    });
    schedules.map(|schedule| schedule.id.0).collect()
}
