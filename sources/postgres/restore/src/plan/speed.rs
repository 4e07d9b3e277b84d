//! Estimates the time of a restore, and names the target's settings that would shorten it.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::LayerReader;
use holdfast_types::{ByteCount, Fault, TimeEstimate};

use crate::resources::SessionLimits;
use crate::select::{SelectedDatabase, Selection, SelectionStage};

/// A restore that may take this many seconds is worth advice.
const MIN_SECONDS: u64 = 5;

const SETTINGS: &str = "SELECT pg_catalog.current_setting('wal_level'), \
    pg_catalog.pg_size_bytes(pg_catalog.current_setting('max_wal_size')), \
    pg_catalog.current_setting('max_parallel_workers')";

/// Beyond this, a larger `max_wal_size` saves hardly any checkpoint.
const AMPLE_WAL: u64 = 16 << 30;

/// The default of `max_parallel_workers`. A tuned server has about one for each core.
const DEFAULT_WORKERS: usize = 8;

/// The amount of work.
#[derive(Debug, Clone, Copy, Default)]
struct Workload {
    bytes: u64,
    tables: u64,
}

impl Workload {
    /// Leaves out the changes after each table's base, which mostly replace rows.
    async fn add(
        &mut self,
        database: &SelectedDatabase,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        for relation in &database.state.relations {
            self.tables += 1;
            self.bytes += database.measure_base(relation, layer_reader).await?;
        }
        Ok(())
    }

    fn estimate_time(self) -> TimeEstimate {
        TimeEstimate::of_restore(ByteCount(self.bytes), self.tables)
    }

    fn describe(self) -> String {
        format!("{} for {}", self.estimate_time(), ByteCount(self.bytes))
    }
}

/// Returns the lines of advice for a dry run.
pub(super) async fn advise(
    limits: &SessionLimits,
    selection: &Selection,
    session: &Session,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<String>, Fault> {
    let mut all = Workload::default();
    let mut first = Workload::default();
    for database in &selection.databases {
        all.add(database, layer_reader).await?;
        if matches!(database.stage, SelectionStage::First(_)) {
            first.add(database, layer_reader).await?;
        }
    }
    if all.estimate_time().max_seconds < MIN_SECONDS {
        return Ok(Vec::new());
    }
    let mut lines = vec![format!(
        "expect {} of rows, if the server has two free cores",
        all.describe()
    )];
    if first.tables > 0 {
        lines.push(format!("the first tables take {}", first.describe()));
    }
    for row in query_rows(session, "cannot read the server's settings", SETTINGS).await? {
        if row.text(0) != "minimal" {
            lines.push("faster on a slow disk: wal_level = minimal and max_wal_senders = 0, which take a restart and stop standbys and chains".to_owned());
        }
        let wanted = (2 * all.bytes).min(AMPLE_WAL);
        if row.number::<u64>(1)? < wanted {
            lines.push(format!(
                "faster on a slow disk that has room: max_wal_size = {}GB",
                wanted.div_ceil(1 << 30)
            ));
        }
        let workers: usize = row.number(2)?;
        if workers > DEFAULT_WORKERS.max(2 * limits.sessions) {
            lines.push(format!("faster if the server has {workers} free cores, as max_parallel_workers suggests: --streams {workers}"));
        }
    }
    Ok(lines)
}
