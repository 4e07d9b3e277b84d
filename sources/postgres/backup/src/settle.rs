//! Settles a backup, one database at a time. It takes the final snapshot, reads the changes up to
//! it, and reads everything that only this snapshot provides.
//!
//! If the final snapshot is lost, or an operation removes rows from it, settling is repeated under
//! a newer one. No catalog file refers to the objects of an earlier attempt.
//!
//! Start reading at `settler`, which calls the steps in this order:
//!
//! | when | step | modules |
//! |---|---|---|
//! | before the snapshot | check the server and the hold | `checks`, `publishing` |
//! | | read large tables and most changes | `early_tables`, `change_reader` |
//! | under the snapshot | read the definitions | `attempt`, `final_snapshot`, `schema` |
//! | | decide which tables the log continues | `doubts`, `resolution` |
//! | | copy or scan the other tables | `small_tables`, `whole_tables`, `scan` |
//! | | sum some tables for a comparison | `evidence` |
//! | after the snapshot | check the chain | `scan_results`, `comparison`, `balances`, `next_full` |
//! | | write the changed rows | `changes` |

mod attempt;
mod balances;
mod change_reader;
mod changes;
mod checks;
mod collected_log;
mod comparison;
mod continuation;
mod doubts;
mod draft_catalog;
mod drained_log;
mod early_tables;
mod evidence;
mod final_snapshot;
pub mod fixup;
mod hidden_objects;
mod hold_guard;
mod key_sorter;
mod lacking_kinds;
mod multiset_scan;
mod name_lag;
mod next_full;
mod objects;
mod parent_chain;
mod publishing;
mod range_reads;
mod repairs;
mod replica_snapshot;
mod resolution;
mod retries;
mod row_estimates;
mod scan;
mod scan_merge;
mod scan_results;
mod schema;
mod settler;
pub(crate) mod slot_copy;
mod slot_log;
mod small_tables;
mod source_database;
pub(crate) mod standby_source;
pub(crate) mod turns;
mod unreadable;
mod unreadable_relations;
mod whole_tables;
pub(crate) mod window;

use holdfast_postgres_server::session::Purpose;
use holdfast_source::{LayerWriter, LoggedBackup, SettledDatabase};
use holdfast_types::{ErrorCode, Fault, Relation};

use crate::failover::follow_promotion;
use crate::plan::{DatabasePlan, database_plan};
use crate::{PostgresMember, any_database, lost_commits, unreadable_objects};

use settler::settle_window;
use source_database::SourceDatabase;
use window::WindowStart;

/// See [`holdfast_source::LoggedSource::settle`].
pub(crate) async fn settle(
    member: &PostgresMember,
    backup: &LoggedBackup,
    relation: &Relation,
    mut planned: &[Relation],
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    let mut plan = database_plan(relation)?;
    if let Some(why) = &plan.unreadable {
        let session = any_database(member).await?;
        return unreadable::record(&session, &plan, Some(why.clone()), layer_writer).await;
    }
    let mut own = backup.clone();
    own.options.exclude.clone_from(&plan.exclude);
    let backup = &own;
    let _permit = member.throttle.settling().await?;
    let settled = loop {
        let settled = Box::pin(settle_database(
            member,
            backup,
            &plan,
            planned,
            layer_writer,
        ))
        .await;
        let is_gone = matches!(&settled, Err(fault) if fault.code == ErrorCode::HistoryGone);
        if !is_gone {
            break settled;
        }
        lost_commits::record(member, backup).await?;
        let is_promoted = Box::pin(follow_promotion(member, backup, &mut plan)).await?;
        if !is_promoted {
            break settled;
        }
        // The spans may have seen commits that the new primary lacks.
        planned = &[];
    };
    let settled = match settled {
        Err(fault) if unreadable_objects::is_of_database(backup, &fault) => {
            unreadable::leave_out(member, backup, &plan, fault, layer_writer).await
        }
        other => other,
    };
    settled.map_err(|fault| fault.context(&plan.name))
}

async fn settle_database(
    member: &PostgresMember,
    backup: &LoggedBackup,
    plan: &DatabasePlan,
    planned: &[Relation],
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    let window = WindowStart::of(backup, plan, planned)?;
    let connect = || async move {
        if plan.is_exact {
            member.pooled(&plan.name, Purpose::Control).await
        } else {
            // This session checks the server, so it must be with the one that the address leads to now.
            member.control(&plan.name).await
        }
    };
    let (session, _turn) = Box::pin(member.throttle.make_room_to_settle(connect)).await?;
    let source = SourceDatabase {
        member,
        backup,
        plan,
        dsn: member.dsn.with_database(&plan.name),
        session,
    };
    let settled = Box::pin(settle_window(&source, &window, planned, layer_writer)).await?;
    backup.steps.clear();
    // The hold is released next, over a session in this database.
    if plan.is_exact && plan.name == member.dsn.database {
        member.idle.give_back(source.session);
    }
    Ok(settled)
}
