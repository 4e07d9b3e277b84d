//! Audits second collections as their jobs have left them, whether those succeeded or not.

use holdfast_client::{ControlApi, v1};

use super::{Audit, position};
use crate::oracle::chain_of;
use crate::outcome::Failure;
use crate::places::{COPIES, LOG_COLLECTION};
use crate::scenario::Scenario;
use crate::script::surely;

const LISTED: &str = "what a copy lists can be restored from it";
/// The maximum number of chains to restore from each copy.
const MAX_COPIED_CHAINS: usize = 3;

impl Audit<'_> {
    /// Restores the last layer and the end of the log of the newest chains that each copy lists.
    pub(super) async fn restore_copies(&mut self) -> Result<(), Failure> {
        if self.script.config.scenario != Some(Scenario::Copies) {
            return Ok(());
        }
        for (first, copy) in COPIES {
            let request = v1::ListBackupsRequest {
                collection: copy.to_owned(),
                options: true,
                ..v1::ListBackupsRequest::default()
            };
            let chains = surely(|| self.script.client.list_backups(request.clone()))
                .await?
                .chains;
            for listed in chains.iter().rev().take(MAX_COPIED_CHAINS) {
                let chain = (copy, listed.subdir.as_str());
                let layers = self.show(copy, &listed.subdir).await?;
                self.verify(copy, &listed.subdir).await?;
                let mut backups = self.script.oracle.backups().into_iter().rev();
                let is_copied = |job: &v1::Job| {
                    job.collection == first
                        && chain_of(&job.path) == listed.subdir
                        && layers.iter().any(|layer| layer.path == job.path)
                };
                if let Some(backup) = backups.find(is_copied) {
                    if first == LOG_COLLECTION {
                        self.restore_log(chain, &backup.as_of).await?;
                    } else {
                        self.restore(chain, position(&backup.as_of)?).await?;
                    }
                    self.script.progress.mark("copied layers restored");
                }
                if !listed.log_end.is_empty() {
                    if let Err(fault) = self
                        .restore_until(chain, position(&listed.log_end)?.wall)
                        .await?
                    {
                        let seen = format!(
                            "{} in {copy} as of {}: {fault}",
                            listed.subdir, listed.log_end
                        );
                        return Err(Failure::safety("D7", LISTED, seen));
                    }
                    self.script.progress.mark("copied logs restored");
                }
            }
        }
        Ok(())
    }
}
