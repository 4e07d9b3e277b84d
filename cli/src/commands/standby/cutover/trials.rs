//! Tries the application's way to the new server: for the plan, before the pause, and once more before the switch.

use holdfast_postgres_local::cutover::{Findings, LoginFacts};
use holdfast_postgres_local::traffic::{LoginTrial, TrialStage};
use holdfast_types::{Fault, check_shortfalls, printable};

use super::run::CutoverRun;
use crate::roles::interrupted;

impl CutoverRun<'_> {
    /// Tries the logins for the plan: through the poolers, and directly.
    pub(super) async fn try_planned_logins(
        &mut self,
        facts: &mut LoginFacts,
    ) -> Result<Findings, Fault> {
        if self.arguments.pgbouncer.is_empty() {
            return self.cutover.check_logins(facts).await;
        }
        self.context
            .output
            .note("letting PgBouncer log in to the new server");
        let users = self.traffic.find_users().await?;
        let missing = self.cutover.list_missing_roles(&users).await?;
        let trying = Box::pin(
            self.traffic
                .try_logins(TrialStage::Plan { missing: &missing }),
        );
        let trial = self.cutover.admit_during(&users, trying).await;
        let mut findings = self.conclude_trial(trial, facts).await?;
        if !missing.is_empty() {
            let names: Vec<&str> = missing.iter().map(String::as_str).collect();
            findings.remarks.push(format!(
                "the new server lacks these users of PgBouncer, so they are tried only once the cutover has created them: {}",
                printable(&names.join(", "))
            ));
        }
        Ok(findings)
    }

    /// Tries the logins again, now that the promotions have created the missing roles.
    pub(super) async fn try_created_logins(
        &mut self,
        facts: &mut LoginFacts,
    ) -> Result<Findings, Fault> {
        facts.passwordless.clear();
        self.traffic.check_processes().await?;
        let trial = Box::pin(self.traffic.try_logins(TrialStage::Prepared)).await;
        let mut findings = self.conclude_trial(trial, facts).await?;
        if check_shortfalls(&findings.differences, &self.arguments.accept).is_err() {
            let remark =
                "the created roles stay, so the next run can try them in the database itself";
            findings.remarks.push(remark.to_owned());
        }
        Ok(findings)
    }

    async fn conclude_trial(
        &mut self,
        trial: Result<LoginTrial, Fault>,
        facts: &mut LoginFacts,
    ) -> Result<Findings, Fault> {
        let ended = self.traffic.end_trial().await;
        let trial = trial?;
        ended?;
        facts.proved.extend(trial.proved_roles);
        let mut findings = self.cutover.check_logins(facts).await?;
        // One line is enough for a role that lacks its password on both ways.
        for difference in trial.differences {
            let mut known = findings.differences.iter();
            if !known.any(|direct| {
                direct.names == difference.names && direct.remedy == difference.remedy
            }) {
                findings.differences.push(difference);
            }
        }
        Ok(findings)
    }

    /// Tries the open databases with their real rights, and runs the user's check. The application still waits.
    pub(super) async fn try_open_databases(&mut self) -> Result<(), Fault> {
        let limit = self.arguments.max_pause;
        let trying = async {
            let trial = self.traffic.try_logins(TrialStage::Open).await?;
            match trial.differences.into_iter().next() {
                Some(failure) => {
                    Err(Fault::precondition(printable(&failure.what)).hint(failure.remedy))
                }
                None => self.traffic.run_check().await,
            }
        };
        let tried = tokio::select! {
            () = interrupted() => Err(Fault::precondition("the check of the new database was interrupted")),
            tried = tokio::time::timeout(limit, Box::pin(trying)) => tried.unwrap_or_else(|_| {
                let message = format!("the check of the new database has not ended within {} s", limit.as_secs());
                Err(Fault::precondition(message).hint("raise --max-pause"))
            }),
        };
        if let Err(fault) = self.traffic.end_trial().await {
            let warning =
                format!("PgBouncer keeps an entry that begins with holdfast_trial_: {fault}");
            self.context.output.warning(&warning);
        }
        tried
    }
}
