//! Finds the chain of a restore, after the server's last commits have reached it.

use holdfast_types::{Fault, Timestamp};

use super::members::chosen_members;
use super::read_chain::{RestoreChain, find_chain, find_last_backup};
use super::request::{RestoreRequest, StateUse};
use crate::core::Core;
use crate::followed_chain::FollowedChain;
use crate::last_commits::incremental::back_up_now;
use crate::last_commits::{self, CommitPurpose, CommitScope, LastCommits};

/// Like [`find_chain`]. If the request means the newest state, that is the server's, as far as it can be had.
pub(super) async fn find_current_chain(
    core: &Core,
    parsed: &RestoreRequest,
    now: Timestamp,
) -> Result<(RestoreChain, LastCommits), Fault> {
    if !parsed.needs_last_commits() {
        return Ok((find_chain(core, parsed, now).await?, LastCommits::default()));
    }
    let scope = CommitScope {
        target: &parsed.target,
        members: chosen_members(&parsed.members),
        destination: parsed.into_source.as_ref(),
        names_chain: parsed.names_chain(),
        purpose: match parsed.state_use {
            StateUse::Result | StateUse::Promotion => CommitPurpose::Result,
            StateUse::DryRun | StateUse::Standby => CommitPurpose::DryRun,
        },
    };
    let own = open_own_chains(core, parsed).await?;
    if !own.is_empty() {
        let commits = Box::pin(last_commits::collect(core, &own, &scope)).await?;
        let needs_backup = commits.needs_backup(&parsed.target)
            && commits.shortfalls.is_empty()
            && parsed.state_use == StateUse::Result;
        if needs_backup && back_up_now(core, &parsed.collection.to_string()).await? {
            return Ok((
                find_last_backup(core, parsed).await?,
                LastCommits::default(),
            ));
        }
        // A dry run takes no backup, but its restore will.
        let commits = match scope.purpose {
            CommitPurpose::DryRun => commits,
            _ => commits.without_backup(),
        };
        return Ok((find_chain(core, parsed, now).await?, commits));
    }
    let found = find_chain(core, parsed, now).await?;
    let Some(chain) = find_foreign_chain(core, parsed, &found).await? else {
        return Ok((found, LastCommits::default()));
    };
    let commits = Box::pin(last_commits::collect(core, &[chain], &scope)).await?;
    let commits = commits.without_backup();
    if commits.has_grown {
        return Ok((find_chain(core, parsed, now).await?, commits));
    }
    Ok((found, commits))
}

/// Opens the chains that the request may mean, and that this cluster follows.
pub(super) async fn open_own_chains(
    core: &Core,
    parsed: &RestoreRequest,
) -> Result<Vec<FollowedChain>, Fault> {
    let collection = parsed.collection.to_string();
    let subdir = parsed.subdir.trim_matches('/');
    let opening = FollowedChain::open_own(core, |spec| {
        spec.collection == collection && (!parsed.names_chain() || spec.path.full == subdir)
    });
    opening.await
}

/// Returns the found chain, if another process follows it, or if something should.
async fn find_foreign_chain(
    core: &Core,
    parsed: &RestoreRequest,
    found: &RestoreChain,
) -> Result<Option<FollowedChain>, Fault> {
    // A target that the newest backup lacks has no later commits.
    let (Some(layer), false) = (found.chain.last(), found.is_last_state()) else {
        return Ok(None);
    };
    let chain = FollowedChain {
        store: found.store.clone(),
        collection: parsed.collection.to_string(),
        full: layer.manifest.path.full.clone(),
    };
    let is_promised = last_commits::find_promising_schedule(core, &chain.collection).is_some();
    if is_promised {
        // Whoever names a chain that has ended means the end of that chain.
        return Ok((!parsed.names_chain()).then_some(chain));
    }
    let end = layer.manifest.ended_by().wall;
    let is_followed = last_commits::is_followed_elsewhere(core, &chain, end).await?;
    Ok(is_followed.then_some(chain))
}
