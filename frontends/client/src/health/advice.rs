//! Statements that would improve a source's protection. They are no problems.

use holdfast_proto::v1;
use holdfast_types::LogGap;
use std::collections::BTreeSet;

use super::Health;

/// A statement after which the log has every change of a table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableAdvice {
    /// The table's source.
    pub source: String,
    /// Its member.
    pub member: String,
    /// The database in which to run the statement.
    pub database: String,
    /// The statement.
    pub statement: String,
}

impl Health {
    /// Lists the advice for the tables that followers name, which are only the first of each database.
    #[must_use]
    pub fn list_advice(&self) -> Vec<TableAdvice> {
        let jobs = self.jobs.iter().flatten();
        let live = jobs.filter(|job| !job.has_ended());
        // Two chains may follow one database.
        let advice: BTreeSet<TableAdvice> = live.flat_map(read_advice).collect();
        advice.into_iter().collect()
    }
}

fn read_advice(job: &v1::Job) -> impl Iterator<Item = TableAdvice> {
    job.followed.iter().flat_map(|database| {
        let statements = database
            .gaps
            .iter()
            .filter_map(|gap| LogGap::find_remedy(&gap.reason));
        statements.map(|statement| TableAdvice {
            source: job.source.clone(),
            member: database.member.clone(),
            database: database.database.clone(),
            statement: statement.to_owned(),
        })
    })
}
