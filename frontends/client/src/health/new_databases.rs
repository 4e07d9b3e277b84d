//! Databases that were created on a followed server, and that no backup has yet.

use holdfast_proto::v1;
use holdfast_types::{Millis, Timestamp, printable};
use std::collections::BTreeMap;

use super::{Health, Level, Problems, time};

/// How long a new database may wait for its first backup before that is a problem.
const TOLERANCE: Millis = Millis(30_000);

impl Health {
    /// Reports each new database that has waited for long, with the transaction that is in the way.
    pub(super) fn check_new_databases(&self, found: &mut Problems, now: Timestamp) {
        let jobs = self.jobs.iter().flatten();
        for job in jobs.filter(|job| !job.has_ended()) {
            // The follower of each database reports all new databases of its server.
            let mut distinct = BTreeMap::new();
            for followed in job.followed.iter().filter(|own| own.error.is_empty()) {
                for new in &followed.new_databases {
                    distinct.insert((&followed.member, &new.name), (followed, new));
                }
            }
            for (followed, new) in distinct.into_values() {
                if time(&new.since).is_some_and(|since| now.since(since) > TOLERANCE) {
                    report(job, followed, new, found);
                }
            }
        }
    }
}

fn report(
    job: &v1::Job,
    followed: &v1::FollowedDatabase,
    new: &v1::NewDatabase,
    found: &mut Problems,
) {
    let source = &job.source;
    let subject = format!(
        "the new database {} of source {source} has no backup yet",
        printable(&new.name)
    );
    let (what, remedy) = match &followed.open_transaction {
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
    found.add(Level::Warning, what, &new.since, remedy);
    found.alert_unprotected(source, &format!("new {} {}", followed.member, new.name));
}

fn describe_way_out(transaction: &v1::OpenTransaction) -> String {
    match transaction.pid {
        0 => "end that transaction with COMMIT PREPARED or ROLLBACK PREPARED".to_owned(),
        pid => format!(
            "let that transaction end, or roll it back: SELECT pg_terminate_backend({pid});"
        ),
    }
}
