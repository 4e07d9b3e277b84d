//! Ends a restore on one member, by publishing or discarding its tables.

use holdfast_types::{KeyRange, Relation, RestoreSpec, RowSum};

use super::plan::target_name;
use crate::bounds::{SOURCE_CALL_DEADLINE, SOURCE_SCAN_DEADLINE};
use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// Counts and digests the loaded rows, publishes the tables, and reports the sum. A restore test
/// publishes nothing, and the ledger compares its row count with the checkpoints' total.
pub(crate) async fn finish(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
    relations: &[Relation],
) -> Result<(), Halt> {
    let name = &context.member(member)?.name;
    let source = context.source(spec.kind, member)?;
    let job = context.lease().task.job;
    let mut sum = RowSum::default();
    for relation in relations.iter().filter(|held| !held.name.is_database()) {
        let table = target_name(spec, &relation.name);
        let doing = format!("checking {table} on member {name}");
        let counting = source.fingerprint(Some(job), &table, KeyRange::all(), None);
        let found = context.read(&doing, SOURCE_SCAN_DEADLINE, counting).await?;
        sum.merge(&RowSum {
            rows: found.rows,
            bytes: found.bytes,
            digest: found.digest,
        });
    }
    if !context.grant.spec.is_restore_test() {
        let doing = format!("publishing the tables on member {name}");
        context
            .write(&doing, SOURCE_CALL_DEADLINE, source.publish(job))
            .await?;
    }
    context.report_done(Some(sum)).await
}

/// Discards everything that was not published.
pub(crate) async fn revert(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
) -> Result<(), Halt> {
    let name = &context.member(member)?.name;
    let source = context.source(spec.kind, member)?;
    let doing = format!("undoing the restore on member {name}");
    let discarding = source.discard_restore(context.lease().task.job);
    context
        .write(&doing, SOURCE_SCAN_DEADLINE, discarding)
        .await?;
    context.report_done(None).await
}
