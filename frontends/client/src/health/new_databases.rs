//! Databases that were created on a followed server, and that no backup has yet.

use holdfast_proto::{ProtectionState, v1};
use holdfast_types::printable;

use super::{Health, Problems};

impl Health {
    /// Reports each new database that is older than the recovery point, with the transaction that is in the way.
    pub(super) fn check_new_databases(&self, found: &mut Problems) {
        for source in &self.sources {
            for database in &source.databases {
                if database.restorable_until.is_empty() && database.misses_recovery_point() {
                    report(&source.name, database, self.find_blocker(database), found);
                }
            }
        }
    }

    fn find_blocker(&self, new: &v1::DatabaseProtection) -> Option<&v1::OpenTransaction> {
        let mut jobs = self.jobs.iter().flatten();
        let job = jobs.find(|job| job.id == new.follow_job)?;
        let mut neighbours = job
            .followed
            .iter()
            .filter(|other| other.member == new.member);
        neighbours.find_map(|other| other.open_transaction.as_ref())
    }
}

fn report(
    source: &str,
    new: &v1::DatabaseProtection,
    blocker: Option<&v1::OpenTransaction>,
    found: &mut Problems,
) {
    let subject = format!(
        "the new database {} of source {source} has no backup yet",
        printable(&new.database)
    );
    let (what, remedy) = match blocker {
        Some(transaction) => (
            format!(
                "{subject}, because PostgreSQL waits for the open transaction of {}",
                printable(&transaction.description)
            ),
            describe_way_out(transaction),
        ),
        None => (
            subject,
            "an incremental adds it by itself; see holdfast job list".to_owned(),
        ),
    };
    found.warning(what, remedy);
    if new.state() == ProtectionState::Unprotected {
        found.alert_unprotected(source, &format!("new {} {}", new.member, new.database));
    }
}

fn describe_way_out(transaction: &v1::OpenTransaction) -> String {
    match transaction.pid {
        0 => "end that transaction with COMMIT PREPARED or ROLLBACK PREPARED".to_owned(),
        pid => format!(
            "let that transaction end, or roll it back: SELECT pg_terminate_backend({pid});"
        ),
    }
}
