//! Restores. Their tables stay invisible until one commit publishes them all.

use bytes::Bytes;
use holdfast_source::{Change, RestoreTable, Row};
use holdfast_types::{Fault, Hlc, JobId, KeyRange, RowSum, TableName, Timestamp};

use crate::catalogue::Visibility;
use crate::commit::{CommitRequest, submit};
use crate::error::history_gone;
use crate::layout::ROWS;
use crate::mutation::check_row;
use crate::store::MvccStore;
use crate::walk::{SumSink, View, walk};

/// The size of the rows in one commit of a load, in bytes. Larger loads take several commits, which
/// is safe because loading is idempotent.
const LOAD_LENGTH: usize = 4 * 1024 * 1024;

/// The number of bytes that one fingerprint step reads.
const FINGERPRINT_STEP: u64 = 32 * 1024 * 1024;

/// A position after all others.
const END_OF_TIME: Hlc = Hlc {
    wall: Timestamp::MAX,
    logical: u32::MAX,
};

/// One step of a fingerprint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FingerprintStep {
    /// The sum of this step's rows.
    pub sum: RowSum,
    /// The key to resume from, or `None` at the end.
    pub next: Option<Bytes>,
    /// The position at which the rows were read. Pass it to the next step.
    pub at: Option<Hlc>,
}

impl MvccStore {
    /// Creates the tables of a restore. See [`holdfast_source::Source::prepare_restore`].
    ///
    /// # Errors
    /// A name is taken or invalid, or a database is missing.
    pub async fn prepare_restore(
        &self,
        job: JobId,
        tables: &[RestoreTable],
        into_existing: bool,
    ) -> Result<(), Fault> {
        let tables: Vec<(TableName, Vec<u8>)> = tables
            .iter()
            .map(|table| (table.name.clone(), table.relation.definition.clone()))
            .collect();
        self.exclusive(move |writer| {
            writer.change(|directory| directory.catalogue.prepare(job, &tables, into_existing))
        })
        .await
    }

    /// Writes rows to a prepared table. See [`holdfast_source::Source::load`].
    ///
    /// # Errors
    /// This job has not prepared the table, a row exceeds the limits, or the disk is full.
    pub async fn load(&self, job: JobId, table: &TableName, rows: Vec<Row>) -> Result<(), Fault> {
        for row in &rows {
            match &row.change {
                Change::Put(value) => check_row(table, &row.key, Some(value))?,
                Change::Delete => {
                    return Err(Fault::invalid(format!(
                        "a deletion cannot be loaded into table \"{table}\""
                    )));
                }
            }
        }
        let mut rows = rows.into_iter().peekable();
        // Submit at least one request even without rows, to check that the table exists.
        loop {
            let mut part = Vec::new();
            let mut length = 0;
            while length < LOAD_LENGTH
                && let Some(row) = rows.next()
            {
                length += row.logical_len();
                part.push(row);
            }
            let request = CommitRequest::Load {
                job,
                table: table.clone(),
                rows: part,
            };
            submit(&self.inner, request, length).await?;
            if rows.peek().is_none() {
                return Ok(());
            }
        }
    }

    /// Makes all tables of a restore visible at one position; see
    /// [`holdfast_source::Source::publish`].
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn publish(&self, job: JobId) -> Result<(), Fault> {
        self.exclusive(move |writer| {
            let at = writer.tick();
            let mut probe = writer.shared.directory().catalogue.clone();
            if !probe.publish(job, at) {
                return Ok(());
            }
            writer.change(|directory| {
                directory.catalogue = probe;
                Ok(())
            })
        })
        .await
    }

    /// Undoes an unpublished restore; see [`holdfast_source::Source::discard_restore`].
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn discard_restore(&self, job: JobId) -> Result<(), Fault> {
        while self.discard_step(job).await? {}
        Ok(())
    }

    /// Returns the row count and digest of a table's range. See
    /// [`holdfast_source::Source::fingerprint`].
    ///
    /// # Errors
    /// There is no such table, or history is gone.
    pub async fn fingerprint(
        &self,
        job: Option<JobId>,
        table: &TableName,
        range: KeyRange,
        at: Option<Hlc>,
    ) -> Result<RowSum, Fault> {
        let mut total = RowSum::default();
        let mut rest = range;
        let mut at = at;
        loop {
            let step = self.fingerprint_step(job, table, rest.clone(), at).await?;
            total.merge(&step.sum);
            match step.next {
                Some(next) => rest.start = next,
                None => return Ok(total),
            }
            at = step.at;
        }
    }

    /// Runs one step of a fingerprint, from the start of `range`.
    ///
    /// # Errors
    /// There is no such table, or history is gone.
    pub(crate) async fn fingerprint_step(
        &self,
        job: Option<JobId>,
        table: &TableName,
        range: KeyRange,
        at: Option<Hlc>,
    ) -> Result<FingerprintStep, Fault> {
        let view = self.fingerprint_view(job, table, at).await?;
        let (sum, next) = self
            .reading(view.upto, move |transaction| {
                let mut sink = SumSink::new(FINGERPRINT_STEP);
                let next = walk(&transaction.open_table(ROWS)?, &view, &range, &mut sink)?;
                Ok((sink.sum, next))
            })
            .await?;
        let counters = &self.inner.shared.counters;
        counters.read(view.relation, sum.rows.0, sum.bytes.0);
        let at = (view.upto != END_OF_TIME).then_some(view.upto);
        Ok(FingerprintStep { sum, next, at })
    }

    async fn fingerprint_view(
        &self,
        job: Option<JobId>,
        table: &TableName,
        at: Option<Hlc>,
    ) -> Result<View, Fault> {
        if let Some(job) = job {
            let directory = self.inner.shared.directory();
            let found = directory
                .catalogue
                .live_table(table)
                .filter(|(_, record)| record.restored_by == Some(job));
            let Some((relation, record)) = found else {
                return Err(Fault::not_found(format!(
                    "job {job} has not prepared table \"{table}\""
                )));
            };
            if record.visibility == Visibility::Restoring(job) {
                return Ok(View {
                    relation,
                    created_at: Hlc::ZERO,
                    after: None,
                    upto: END_OF_TIME,
                    history: false,
                });
            }
        }
        let upto = self.wait_until_repeatable(at).await?;
        history_gone(upto, self.inner.shared.directory().threshold)?;
        let (relation, created_at) = self.table_at(table, upto)?;
        Ok(View {
            relation,
            created_at,
            after: None,
            upto,
            history: false,
        })
    }
}
