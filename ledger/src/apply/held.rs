//! Relations that a settling span reports in advance, because they do not fit in one report.
//!
//! # Invariants
//! * They are stored with the settled relations, but count only with the span's last checkpoint.
//!   Until then the job has unfinished spans.
//! * A new lease discards the relations that the previous one reported. A repeated batch counts
//!   once.
//! * They are not progress, so they do not reset the span's failure count.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_types::{Fault, Relation, RelationId, TaskId};

use super::Apply;

impl Apply<'_> {
    /// Records a batch of the relations of a settling span's database.
    pub(super) fn take_held(&mut self, task: TaskId, relations: &[Relation]) -> Result<(), Fault> {
        let job = self.job_mut(task.job)?;
        let refuse = |what: &str| {
            let message = format!("relations of task {task} are refused: {what}");
            Err(Fault::internal(message))
        };
        if !job.settles(task.index) {
            return refuse("its span settles nothing");
        }
        let own = job.relation_of_task(task).map(|own| &own.name.database);
        if !relations
            .iter()
            .all(|relation| Some(&relation.name.database) == own)
        {
            return refuse("they are of another database");
        }
        let member = job.tasks.member(task.index).unwrap_or_default();
        if let Some(member_state) = job.member_states.get_mut(member as usize) {
            let held = Arc::make_mut(&mut member_state.settled_relations);
            let mut known: BTreeSet<RelationId> = held.iter().map(|relation| relation.id).collect();
            let new = relations
                .iter()
                .filter(|relation| known.insert(relation.id));
            held.extend(new.cloned());
        }
        Ok(())
    }

    /// Discards the relations that an earlier lease of a settling span reported.
    pub(super) fn forget_held(&mut self, task: TaskId) {
        let Some(job) = self.existing_job(task.job) else {
            return;
        };
        // A task that was never leased has reported nothing.
        if !job.settles(task.index) || job.tasks.active(task.index).is_none() {
            return;
        }
        let own = job
            .relation_of_task(task)
            .map(|own| own.name.database.clone());
        let member = job.tasks.member(task.index).unwrap_or_default();
        if let (Some(own), Some(member_state)) = (own, job.member_states.get_mut(member as usize))
            && member_state
                .settled_relations
                .iter()
                .any(|relation| relation.name.database == own)
        {
            let held = Arc::make_mut(&mut member_state.settled_relations);
            held.retain(|relation| relation.name.database != own);
        }
    }
}
