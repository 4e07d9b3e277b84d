//! Describes the state of the world when a run fails.

use super::World;

impl World<'_> {
    /// Describes the state of each host for the failure report.
    pub(super) fn failure_report(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "stage {:?} since {:?}, {}",
            self.progress.stage(),
            self.since,
            self.progress.wait()
        )];
        for (name, host) in &self.hosts {
            let injector = self.injector.as_ref();
            let state = match injector {
                Some(injector) if injector.is_down(name) => "down",
                Some(injector) if injector.is_held(name) => "held back",
                _ => "up",
            };
            lines.push(format!("{name:<10} {state}, life {}", host.life()));
        }
        for node in &self.coordinators {
            let stands = node.read(|ledger| {
                let open = ledger.jobs().filter(|job| !job.state().is_terminal());
                let jobs: Vec<_> = open
                    .map(|job| format!("{} {}", job.id(), job.state()))
                    .collect();
                (ledger.applied(), jobs.join(", "))
            });
            let (Some(seen), Some((applied, jobs))) = (node.sample(), stands) else {
                continue;
            };
            let role = match seen.leads {
                Some(term) => format!("leads term {term}"),
                None => "follows".to_owned(),
            };
            lines.push(format!(
                "{:<10} applied {applied:?}, {role}, jobs: {jobs}",
                seen.host
            ));
        }
        lines
    }
}
