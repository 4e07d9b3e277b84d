//! Audits each step that the standby has taken.

use holdfast_postgres::server::layout::WalPosition;

use super::{Audit, difference};
use crate::model::STANDBY;
use crate::outcome::Failure;
use crate::places::{LOG_SOURCE, LOG_SPARE};

const ONCE: &str =
    "a standby takes no step twice and skips none, and each gives a state of its source";

impl Audit<'_> {
    pub(super) fn check_standby(&self) -> Result<(), Failure> {
        if !self.script.has_standby() {
            return Ok(());
        }
        let broken = |seen| Failure::safety("D10", ONCE, seen);
        let region = self.script.config.members[0];
        let source = self.find_server(LOG_SOURCE, region)?;
        let standby = self
            .find_server(LOG_SPARE, region)?
            .database(STANDBY)
            .unwrap_or_default()
            .standby;
        let mut reached = WalPosition::ZERO;
        for step in &standby.steps {
            let seen = format!("job {} went from {} to {}", step.job, step.start, step.end);
            if step.start != reached {
                return Err(broken(format!("{seen}, after a step to {reached}")));
            }
            if let Some(difference) =
                difference(&self.named(&source.at(step.end)), &self.named(&step.rows))
            {
                return Err(broken(format!("{seen}: {difference}")));
            }
            reached = step.end;
            self.script.progress.mark("standby steps compared");
        }
        if !standby.position.is_promoted || standby.position.end != reached {
            return Err(broken(format!(
                "after a step to {reached}, it ends with {:?}",
                standby.position
            )));
        }
        Ok(())
    }
}
