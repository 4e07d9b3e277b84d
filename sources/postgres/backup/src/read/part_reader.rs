//! Runs the statements that read the next part of a span, inside that part's transaction.

use bytes::Bytes;
use holdfast_postgres_log::pages::{PageRange, PartRead, select_list};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::throttle::MemberThrottle;
use holdfast_types::Fault;
use std::ops::Range;
use std::time::Duration;

use super::part_sink::PartSink;
use super::part_size::PartSize;
use super::ring_scan::{RingScan, RingStep, RowAddress, ScannedRows};
use crate::Limits;
use crate::early_reads::scan_rows::scan_list;
use crate::plan::{ReadPurpose, RelationPlan};
use crate::range_sessions::RangeSessions;

const TABLE_SIZE: &str = "
SELECT pg_catalog.pg_relation_size(oid) AS heap,
       coalesce(pg_catalog.pg_relation_size(nullif(reltoastrelid, 0)), 0) AS toast
FROM pg_catalog.pg_class WHERE oid = $1";

/// How far a task has read its span.
#[derive(Debug)]
pub(super) struct SpanCursor {
    /// The pages that are left. Rows in pages that the table gets later are all in the log.
    pub(super) rest: Range<u32>,
    table_pages: u32,
    /// The bytes of a page with its share of the TOAST data.
    page_weight: u64,
    part_size: PartSize,
    ring: Option<RingScan>,
}

impl SpanCursor {
    /// Measures the table, which `session` must have locked.
    pub(super) async fn start(
        session: &Session,
        plan: &RelationPlan,
        span: PageRange,
        limits: &Limits,
    ) -> Result<Self, Fault> {
        let size = session.query_one(TABLE_SIZE, &[&plan.layout.oid.0]).await?;
        let heap = size.get::<_, i64>("heap").cast_unsigned();
        let toast = size.get::<_, i64>("toast").cast_unsigned();
        let pages = heap / session.info().page_bytes;
        let table_pages = u32::try_from(pages).unwrap_or(u32::MAX);
        Ok(Self {
            rest: span.start..span.end.unwrap_or(table_pages).max(span.start),
            table_pages,
            page_weight: (heap + toast) / pages.max(1),
            part_size: PartSize::first(limits),
            ring: plan.keeps_cache.then(|| RingScan::new(table_pages)),
        })
    }

    /// Returns the table's size, if a ring scan would read all of it, in several parts.
    pub(super) fn measure_ring_scan(&self) -> Option<u64> {
        let is_whole = self.ring.is_some() && self.rest == (0..self.table_pages);
        (is_whole && self.list_next_pages(1) != self.rest)
            .then(|| u64::from(self.table_pages) * self.page_weight)
    }

    /// Moves past a part that ended at the page `end`.
    pub(super) fn advance(&mut self, end: u32, took: Duration) {
        self.rest.start = end;
        self.part_size = self.part_size.adapt(took);
    }

    fn list_next_pages(&self, parts: u32) -> Range<u32> {
        let pages = self
            .part_size
            .count_pages(self.page_weight)
            .saturating_mul(parts);
        self.rest.start..self.rest.start.saturating_add(pages).min(self.rest.end)
    }
}

/// What one transaction has done.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartOutcome {
    /// The page after the last one that was read.
    pub(super) end: u32,
    /// The pages that the server has read without sending their rows. The throttle has not counted them.
    pub(super) unsent_pages: u32,
}

/// Reads one part into its sink.
pub(super) struct PartReader<'a, 'w> {
    pub(super) transaction: &'a mut PartRead,
    pub(super) sessions: &'a RangeSessions<'a>,
    pub(super) plan: &'a RelationPlan,
    pub(super) throttle: &'a MemberThrottle,
    pub(super) sink: &'a mut PartSink<'w>,
}

impl PartReader<'_, '_> {
    pub(super) async fn read(mut self, cursor: &mut SpanCursor) -> Result<PartOutcome, Fault> {
        let start = cursor.rest.start;
        let end = match self.choose_step(cursor).await? {
            RingStep::Skip(pages) => {
                let [from, to] = [pages.start, pages.end].map(RowAddress::start_of);
                self.find_first_row(&format!("(ctid >= {to} OR ctid < {from})"))
                    .await?;
                return Ok(PartOutcome {
                    end: start,
                    unsent_pages: pages.end - pages.start,
                });
            }
            RingStep::Scan { rows } => self.scan(cursor, rows).await?,
            RingStep::Fetch(pages) if pages == (0..cursor.table_pages) => {
                self.fetch(PageRange::ALL).await?;
                pages.end
            }
            RingStep::Fetch(pages) => {
                self.fetch(PageRange {
                    start,
                    end: Some(pages.end),
                })
                .await?;
                pages.end
            }
        };
        let unsent_pages = if self.sends_whole_rows() {
            0
        } else {
            end - start
        };
        Ok(PartOutcome { end, unsent_pages })
    }

    /// Reads the whole table.
    pub(super) async fn read_whole(mut self, cursor: &SpanCursor) -> Result<PartOutcome, Fault> {
        self.fetch(PageRange::ALL).await?;
        Ok(PartOutcome {
            end: cursor.rest.end,
            unsent_pages: 0,
        })
    }

    async fn choose_step(&mut self, cursor: &mut SpanCursor) -> Result<RingStep, Fault> {
        let part = cursor.list_next_pages(1);
        if part == (0..cursor.table_pages) {
            return Ok(RingStep::Fetch(part));
        }
        let Some(ring) = &mut cursor.ring else {
            return Ok(RingStep::Fetch(part));
        };
        let session = self.transaction.session();
        session
            .execute("SET LOCAL synchronize_seqscans = on")
            .await?;
        match self.find_first_row("true").await? {
            Some(position) => Ok(ring.choose_step(position.page, part)),
            None => {
                // Each look at a table without rows would read all its pages again.
                cursor.ring = None;
                Ok(RingStep::Fetch(part))
            }
        }
    }

    /// Scans from the scan position up to the first row that meets a condition.
    async fn find_first_row(&mut self, condition: &str) -> Result<Option<RowAddress>, Fault> {
        let first = format!("{condition} LIMIT 1");
        self.select("ctid", &first).await?;
        let mut address = None;
        while let Some(row) = self.next_rows().await? {
            address = Some(RowAddress::split_row(&row)?.0);
        }
        Ok(address)
    }

    /// Reads about a part from the scan position. Returns the page after it.
    async fn scan(&mut self, cursor: &mut SpanCursor, rows: u64) -> Result<u32, Fault> {
        let columns = self.list_columns();
        // The number of rows is a guess, so they may fill more pages than a part has.
        let mut scanned = ScannedRows::new(cursor.list_next_pages(2), self.plan.count_columns());
        let limit = format!("true LIMIT {rows}");
        self.select(&format!("ctid, {columns}"), &limit).await?;
        while let Some(block) = self.next_rows().await? {
            self.keep_rows(scanned.filter(&block)?).await?;
        }
        let (end, gaps) = scanned.find_gaps();
        for [low, high] in gaps {
            let gap = format!("ctid > {low} AND ctid < {high}");
            self.select(&columns, &gap).await?;
            self.keep_all_rows().await?;
        }
        if let Some(ring) = &mut cursor.ring {
            ring.learn_from(&scanned);
        }
        Ok(end)
    }

    async fn fetch(&mut self, range: PageRange) -> Result<(), Fault> {
        let layout = &self.plan.layout;
        if self.sends_whole_rows() {
            let started = self.transaction.copy(layout, Some(range)).await;
            started.map_err(|fault| self.sessions.report_failure(fault))?;
        } else {
            let columns = self.list_columns();
            self.select(&columns, &range.condition()).await?;
        }
        self.keep_all_rows().await
    }

    async fn select(&mut self, columns: &str, condition: &str) -> Result<(), Fault> {
        let started = self
            .transaction
            .select(&self.plan.layout, columns, condition)
            .await;
        started.map_err(|fault| self.sessions.report_failure(fault))
    }

    async fn next_rows(&mut self) -> Result<Option<Bytes>, Fault> {
        let rows = self.transaction.next_rows().await;
        rows.map_err(|fault| self.sessions.report_failure(fault))
    }

    async fn keep_all_rows(&mut self) -> Result<(), Fault> {
        while let Some(rows) = self.next_rows().await? {
            self.keep_rows(rows).await?;
        }
        Ok(())
    }

    async fn keep_rows(&mut self, rows: Bytes) -> Result<(), Fault> {
        if self.sends_whole_rows() {
            self.throttle.pass(rows.len() as u64).await;
        }
        self.sink.push(&self.plan.layout, rows).await
    }

    fn sends_whole_rows(&self) -> bool {
        !matches!(self.plan.purpose, ReadPurpose::Scan { .. })
    }

    fn list_columns(&self) -> String {
        let spelling = self.transaction.session().spelling();
        match self.plan.purpose {
            ReadPurpose::Scan { recent_from } => {
                scan_list(&self.plan.layout, recent_from, spelling)
            }
            _ => select_list(&self.plan.layout, spelling),
        }
    }
}
