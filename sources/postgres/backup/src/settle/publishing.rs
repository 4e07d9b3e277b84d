//! Brings a hold's publication up to date before the final snapshot, if it has one.

use holdfast_postgres_log::hold::{self, WaitReporter};
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::session::is_permanent_read_error;
use holdfast_types::{ErrorCode, Fault};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::source_database::SourceDatabase;
use super::window::WindowStart;
use crate::log_drain::is_drained;
use crate::plan::LogPlan;
use crate::stamps;

/// Publishes the relations created since the hold was placed, so that the next window has their
/// changes. Unpublishes those that lost their replica identity. The final snapshot decides what
/// counts as published, so a blocking lock or a lost privilege is harmless.
pub(super) async fn publish(
    source: &SourceDatabase<'_>,
    window: &WindowStart,
) -> Result<(), Fault> {
    let Some(log) = source
        .plan
        .log
        .as_ref()
        .filter(|log| log.publication.is_some())
    else {
        return Ok(());
    };
    if !source.backup.keeps_hold || is_published(source, window, log).await? {
        return Ok(());
    }
    let facts = system_catalog::read_measuring(&source.session, log.plugin(), |_| false).await?;
    let omitted = source.find_omitted().await?;
    let covered = window.list_covered(&source.backup.target, &source.plan.name, &facts);
    let layouts: Vec<Layout> = facts
        .into_iter()
        .map(|facts| facts.layout)
        .filter(|layout| covered.contains(&layout.oid) && !omitted.has(layout.oid))
        .collect();
    let published = hold::publish(&source.session, &log.names.publication, &layouts).await;
    if hold::may_miss_new_tables(source.session.info().version) {
        refresh_decoding(source, window, log, &layouts).await?;
    }
    let is_passed = |fault: &Fault| {
        matches!(fault.code, ErrorCode::Unavailable | ErrorCode::NotFound)
            || is_permanent_read_error(fault)
    };
    match published {
        Err(fault) if is_passed(&fault) => {
            source.backup.notes.add(format!(
                "database {}: relations created during the backup could not be published, \
                     so the next backup may copy them whole: {fault}",
                source.plan.name
            ));
            Ok(())
        }
        other => other,
    }
}

/// Makes an old minor release notice the newly published relations. The transactions that were
/// open meanwhile must have ended, or they would confuse it again.
async fn refresh_decoding(
    source: &SourceDatabase<'_>,
    window: &WindowStart,
    log: &LogPlan,
    layouts: &[Layout],
) -> Result<(), Fault> {
    if layouts
        .iter()
        .all(|layout| !layout.is_tracked() || window.tracks(layout))
    {
        return Ok(());
    }
    let notes = &source.backup.notes;
    let steps = &source.backup.steps;
    let reporter = WaitReporter::new(Arc::clone(&source.member.env.clock), notes, steps);
    let deadline = source.member.limits.hold_deadline;
    hold::wait_for_writers(&source.session, deadline, &|waiting| {
        reporter.report(waiting)
    })
    .await?;
    match hold::refresh_decoding(&source.session, &log.names.publication).await {
        // A published table was dropped meanwhile, so a retry can succeed.
        Err(fault) if fault.code == ErrorCode::NotFound => Err(Fault {
            code: ErrorCode::Unavailable,
            ..fault
        }),
        other => other,
    }
}

/// Whether there is nothing to publish, because the publication is unchanged and no relation
/// was created or altered.
async fn is_published(
    source: &SourceDatabase<'_>,
    window: &WindowStart,
    log: &LogPlan,
) -> Result<bool, Fault> {
    // A follower or a drain advances the slot, which then no longer shows the age of the catalog rows.
    if window.has_unpublished || source.backup.log.is_some() || is_drained(source.backup) {
        return Ok(false);
    }
    let present = hold::published(&source.session, &log.names.publication).await?;
    let is_sound = present
        .iter()
        .all(|table| table.identified && !table.narrowed);
    let present: BTreeSet<Oid> = present.iter().map(|table| table.oid).collect();
    let planned = &window.planned;
    if !is_sound || !planned.keys().all(|oid| present.contains(oid)) {
        return Ok(false);
    }
    stamps::is_older_than_slot(&source.session, &log.names.slot).await
}
