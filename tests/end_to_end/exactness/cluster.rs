//! A cluster, one server, and the layers taken from that server.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::Server;
use holdfast_tests::{Cluster, Shape, eventually, whole_database};
use rand::RngExt;
use rand::rngs::StdRng;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::exactness::Layer;
use crate::exactness::injection::{EventCounts, until_over};
use crate::exactness::workload::TABLES;

pub(crate) const SOURCE: &str = "exact";

/// The workers' read rate. It is low, so that faults hit mid-job.
const BYTES_PER_SECOND: u64 = 1 << 20;

/// The number of instants restored from a history.
const INSTANTS: usize = 2;

pub(crate) struct FaultyCluster {
    pub(crate) cluster: Cluster,
    server: &'static Server,
    database: String,
    event_counts: EventCounts,
    /// Set while a job is taking too long.
    pub(crate) is_late: Arc<AtomicBool>,
}

impl FaultyCluster {
    pub(crate) async fn start(server: &'static Server, database: &str) -> Self {
        let shape = Shape {
            coordinators: 3,
            zones: 1,
            workers_per_zone: 3,
            slots: 2,
        };
        let cluster = Cluster::start(shape).await;
        cluster.small_parts(128 << 10, 512 << 10).await;
        // Detect dead workers quickly.
        for (name, value) in [("lease_ttl_ms", 2000), ("task_backoff_ms", 100)] {
            let set = cluster.client().set_setting(name, value).await;
            set.expect("a legal setting");
        }
        let member = v1::Member {
            name: "m0".to_owned(),
            locality: "zone=z0".to_owned(),
            address: server.dsn("postgres"),
            bytes_per_second: Some(BYTES_PER_SECOND),
            ..v1::Member::default()
        };
        let request = v1::RegisterSourceRequest {
            name: SOURCE.to_owned(),
            kind: "postgres".to_owned(),
            members: vec![member],
        };
        let registered = cluster.client().register_source(request).await;
        registered.expect("a new source");
        Self {
            cluster,
            server,
            database: database.to_owned(),
            event_counts: EventCounts::new(),
            is_late: Arc::default(),
        }
    }

    pub(crate) fn target(&self) -> Option<v1::Target> {
        Some(whole_database(&self.database))
    }

    /// Takes a layer while faults are injected.
    pub(crate) async fn backup(
        &mut self,
        append: bool,
        history: bool,
        random: &mut StdRng,
    ) -> Layer {
        let request = v1::SubmitBackupRequest {
            source: SOURCE.to_owned(),
            target: self.target(),
            start_chain: (!append).then_some(true),
            ..self.cluster.backup_request(append, history)
        };
        let submitted = self.cluster.client().submit_backup(request).await;
        let job = submitted.expect("a backup job").job;
        let server = self.server;
        let mut event_counts = std::mem::take(&mut self.event_counts);
        let late = Arc::clone(&self.is_late);
        let done = until_over(
            &mut self.cluster,
            server,
            job,
            random,
            &mut event_counts,
            &late,
        )
        .await;
        self.event_counts = event_counts;
        assert_eq!(done.state, "succeeded", "{done:#?}");
        // A full backup also moves its slot while it reads, so a moved slot need not be at the end yet.
        let end = self.read_newest_end();
        eventually("the slot reaches the end of the layer", || async {
            (server.psql("postgres", SLOT) == end).then_some(())
        })
        .await;
        Layer {
            as_of: done.as_of,
            end,
        }
    }

    /// Returns the LSN that the collection states for the end of its newest layer.
    fn read_newest_end(&self) -> String {
        let collection = self.cluster.collection();
        let shown = self
            .cluster
            .command(&["backups", "show", &collection, "--json"])
            .json();
        let layers = shown["restorable_log"]["m0"].as_array().expect("a list");
        let newest = layers
            .last()
            .and_then(|layer| layer.as_str())
            .expect("a layer");
        // A layer with a history has a range, such as `[0/A, 0/14]`.
        let end = newest.rsplit_once(' ').map_or(newest, |(_, end)| end);
        end.trim_end_matches(']').to_owned()
    }

    /// Picks several instants, with writes between them.
    pub(crate) async fn instants(&self, random: &mut StdRng) -> Vec<String> {
        let mut instants = Vec::new();
        for _ in 0..INSTANTS {
            let pause = Duration::from_millis(random.random_range(100..1500));
            tokio::time::sleep(pause).await;
            let sql = "SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS.US\"Z\"')";
            instants.push(self.server.psql("postgres", sql));
        }
        // Let something commit after the last instant.
        tokio::time::sleep(Duration::from_millis(500)).await;
        instants
    }

    /// Restores the database under another name while faults are injected. Returns the tables that
    /// the layer lacks at that instant. If there are any, the other tables are restored
    /// individually.
    pub(crate) async fn restore(
        &mut self,
        as_of: &str,
        name: &str,
        random: &mut StdRng,
    ) -> Vec<&'static str> {
        let request = v1::SubmitRestoreRequest {
            target: self.target(),
            ..self.cluster.restore_request(as_of, name)
        };
        let job = self.restored(request, random).await;
        let error = job
            .error
            .as_ref()
            .filter(|error| error.code == "not-covered");
        let Some(error) = error else {
            assert_eq!(job.state, "succeeded", "{job:#?}");
            return Vec::new();
        };
        let is_missing = |table: &&&str| error.message.contains(&format!("public.{table} ("));
        let missing: Vec<_> = TABLES.iter().filter(is_missing).copied().collect();
        let rest = TABLES.iter().filter(|table| !missing.contains(table));
        let tables = rest.map(|table| format!("{}.public.{table}", self.database));
        self.server.psql(
            "postgres",
            &format!("CREATE DATABASE {name} TEMPLATE template0"),
        );
        let request = v1::SubmitRestoreRequest {
            target: Some(v1::Target {
                databases: Vec::new(),
                tables: tables.collect(),
            }),
            into_db: name.to_owned(),
            ..self.cluster.restore_request(as_of, "")
        };
        let job = self.restored(request, random).await;
        assert_eq!(job.state, "succeeded", "{job:#?}");
        missing
    }

    async fn restored(
        &mut self,
        request: v1::SubmitRestoreRequest,
        random: &mut StdRng,
    ) -> v1::Job {
        let submitted = self.cluster.client().submit_restore(request).await;
        let job = submitted.expect("a restore job").job;
        let cluster = &mut self.cluster;
        let late = &self.is_late;
        until_over(
            cluster,
            self.server,
            job,
            random,
            &mut self.event_counts,
            late,
        )
        .await
    }

    /// Summarises the injected faults.
    pub(crate) fn event_counts(&self) -> String {
        let mut text = String::new();
        for (name, count) in &self.event_counts {
            // Writing to a string cannot fail.
            let _ = write!(text, "{count} × {name}; ");
        }
        text
    }
}

/// A query for the position of the chain's slot. After a layer, this is the position of its final
/// snapshot.
pub(crate) const SLOT: &str = "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name LIKE 'holdfast%' AND NOT temporary";
