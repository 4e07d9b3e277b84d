//! Estimates the time of a restore, and names the target's settings that would shorten it.
//!
//! The rates are the best and the worst of `docs/reference/BENCHMARKS.md`.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::LayerReader;
use holdfast_types::{ByteCount, Fault};

use crate::Restorer;
use crate::select::{Base, SelectedDatabase, Selection, SelectionStage};

/// The seconds for each GiB of rows on two cores: wide rows, and narrow ones with several indexes.
const SECONDS_PER_GIB: [u64; 2] = [12, 60];

const MILLIS_PER_TABLE: u64 = 6;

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
            let oid = relation.layout.oid;
            self.tables += 1;
            self.bytes += match &relation.base {
                Base::Nothing | Base::Before => 0,
                Base::Spans(place) => {
                    let layer = &database.state.layers[*place];
                    layer_reader
                        .span_bytes(layer.layer, layer.catalog.relation_id(oid))
                        .await?
                        .0
                }
                Base::Named(place, _) | Base::Shared(place, _) => {
                    let sum = database.state.layers[*place]
                        .relation(oid)
                        .and_then(|entry| entry.sum);
                    sum.map_or(0, |sum| sum.bytes.0)
                }
            };
        }
        Ok(())
    }

    fn seconds(self) -> [u64; 2] {
        SECONDS_PER_GIB.map(|rate| {
            (self.bytes >> 20) * rate / 1024 + self.tables * MILLIS_PER_TABLE / 1000 + 1
        })
    }

    fn describe(self) -> String {
        let [least, most] = self.seconds();
        let (unit, name) = match least {
            ..120 => (1, "seconds"),
            120..7200 => (60, "minutes"),
            _ => (3600, "hours"),
        };
        format!(
            "{} to {} {name} for {}",
            least / unit,
            most / unit + 1,
            ByteCount(self.bytes)
        )
    }
}

impl Restorer {
    /// Returns the lines of advice for a dry run.
    pub(super) async fn advise(
        &self,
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
        if all.seconds()[1] < MIN_SECONDS {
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
            if workers > DEFAULT_WORKERS.max(2 * self.sessions) {
                lines.push(format!("faster if the server has {workers} free cores, as max_parallel_workers suggests: --streams {workers}"));
            }
        }
        Ok(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_fits_the_time() {
        let describe = |gib: u64, tables| {
            Workload {
                bytes: gib << 30,
                tables,
            }
            .describe()
        };
        assert!(describe(1, 4).starts_with("13 to 62 seconds for 1"));
        assert!(describe(0, 50_000).starts_with("5 to 6 minutes"));
        assert!(describe(1024, 4).starts_with("3 to 18 hours"));
    }
}
