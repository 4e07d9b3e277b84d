//! The rows of `cron.job`. They are loaded inactive, because pg_cron starts a job as soon as its row commits.

use bytes::BytesMut;
use futures::TryStreamExt;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::{Handling, Layout, WholeReason};
use holdfast_postgres_server::tuple::{Field, append_row, fields_of};
use holdfast_postgres_state::{RowBlock, TableItem, TableReader};
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use std::sync::Arc;

use crate::select::skipped_objects::CRON_SCHEMA;
use crate::select::{SelectedDatabase, TargetDatabase};

/// Holds for a job that connects to the server which runs it.
pub const IS_LOCAL_JOB: &str = "nodename ~ '^(localhost$|127\\.0\\.0\\.1$|::1$|/|$)'";

const FALSE: Field<'static> = Field::Value(&[0]);

/// The positions of the columns that matter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JobColumns {
    count: usize,
    id: usize,
    active: usize,
}

impl JobColumns {
    /// Returns `None` unless the relation becomes the table from which pg_cron takes its jobs.
    pub(crate) fn of(database: &SelectedDatabase, layout: &Layout) -> Option<Self> {
        let is_job_table = matches!(database.into, TargetDatabase::New(_))
            && layout.handling == Handling::Whole(WholeReason::ExtensionConfiguration)
            && (layout.schema.as_str(), layout.name.as_str()) == (CRON_SCHEMA, "job");
        if !is_job_table {
            return None;
        }
        let find = |name: &str| layout.columns.iter().position(|column| column.name == name);
        Some(Self {
            count: layout.columns.len(),
            id: find("jobid")?,
            active: find("active")?,
        })
    }

    pub(crate) fn deactivate(self, block: &RowBlock) -> Result<RowBlock, Fault> {
        let mut bytes = BytesMut::with_capacity(block.bytes.len());
        for row in rows_of(&block.bytes, self.count) {
            let mut fields: Vec<_> = fields_of(row?).collect();
            fields[self.active] = FALSE;
            append_row(&mut bytes, fields.into_iter())?;
        }
        Ok(RowBlock {
            bytes: bytes.freeze(),
            rows: block.rows,
        })
    }

    fn list_active(self, block: &RowBlock) -> Result<Vec<i64>, Fault> {
        let mut ids = Vec::new();
        for row in rows_of(&block.bytes, self.count) {
            let fields: Vec<_> = fields_of(row?).collect();
            if let Field::Value(id) = fields[self.id]
                && fields[self.active] != FALSE
            {
                ids.extend(id.try_into().map(i64::from_be_bytes));
            }
        }
        Ok(ids)
    }
}

/// Returns the ids of the jobs that are active in the backup.
pub(crate) async fn list_active_jobs(
    database: &SelectedDatabase,
    scratch_dirs: &Arc<ScratchDirs>,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<i64>, Fault> {
    let mut ids = Vec::new();
    for table in &database.state.relations {
        let Some(columns) = JobColumns::of(database, &table.layout) else {
            continue;
        };
        let reader =
            TableReader::open(&database.state, table, None, scratch_dirs, layer_reader).await?;
        let list = move |block: RowBlock| columns.list_active(&block);
        let mut items = reader.read(RowForms::counting(), layer_reader, list);
        while let Some(item) = items.try_next().await? {
            if let TableItem::Rows(active, _) = item {
                ids.extend(active);
            }
        }
    }
    Ok(ids)
}
