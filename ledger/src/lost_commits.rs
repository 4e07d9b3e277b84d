//! The commits that backups have found in their chain's log, and not on the server.

use holdfast_types::{Fault, LostCommits, MemberName, TaskId};

use crate::job::Job;
use crate::job_body::JobBody;

impl Job {
    /// Lists the lost commits that a backup has found, each with its member.
    pub fn list_lost_commits(&self) -> Vec<(&MemberName, LostCommits)> {
        let JobBody::Backup(body) = &self.body else {
            return Vec::new();
        };
        let Some(spec) = self.spec.as_backup() else {
            return Vec::new();
        };
        let found = body.lost_commits.iter().filter_map(|(index, commits)| {
            let member = spec.members.get(*index as usize)?;
            Some((&member.member.name, *commits))
        });
        found.collect()
    }

    /// Adds the lost commits that a task has found on its member.
    pub(crate) fn record_lost_commits(
        &mut self,
        task: TaskId,
        commits: LostCommits,
    ) -> Result<(), Fault> {
        let member = self.tasks.member(task.index);
        let (JobBody::Backup(body), Some(member)) = (&mut self.body, member) else {
            return Err(Fault::internal(format!("task {task} backs up no member")));
        };
        let known = body.lost_commits.entry(member).or_insert(commits);
        *known = known.join(commits);
        Ok(())
    }
}
