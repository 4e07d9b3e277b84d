//! A small followed database, for tests of single restore points.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{clock, eventually, is_over};
use holdfast_types::{Millis, Timestamp};
use std::process::Command;

use crate::exactness::follow::FollowingCluster;

pub(crate) const SCHEMA: &str = "
CREATE TABLE orders (id serial PRIMARY KEY, state text, note text);
ALTER TABLE orders ALTER note SET STORAGE EXTERNAL;
INSERT INTO orders (state, note) SELECT 'new', repeat(n::text, 9000) FROM generate_series(1, 3) n;
CREATE TABLE victims (id int PRIMARY KEY);
CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE events_0 PARTITION OF events FOR VALUES FROM (0) TO (10)";

pub(crate) const ORDERS: &str = "SELECT id, state, md5(note) FROM orders ORDER BY id";

/// A followed database, and the number of restores so far.
pub(crate) struct FollowedDatabase {
    pub(crate) server: &'static Server,
    pub(crate) database: String,
    pub(crate) followed: FollowingCluster,
    restores: u32,
}

impl FollowedDatabase {
    pub(crate) async fn new(more: &str) -> Self {
        Self::with(more, &[]).await
    }

    pub(crate) async fn with(more: &str, options: &[(&str, &str)]) -> Self {
        let server = Server::start(Options::default()).keep_for_test();
        Self::on(server, server.create_database("shop"), more, options).await
    }

    pub(crate) async fn on(
        server: &'static Server,
        database: String,
        more: &str,
        options: &[(&str, &str)],
    ) -> Self {
        server.psql(&database, &format!("{SCHEMA}; {more}"));
        Self {
            followed: FollowingCluster::start_with(server, &database, Millis(1000), options).await,
            server,
            database,
            restores: 0,
        }
    }

    /// Runs statements, and returns a later time that the log has reached.
    pub(crate) async fn run(&self, sql: &str) -> Timestamp {
        self.server.psql(&self.database, sql);
        let time = clock(self.server);
        self.followed.reach(time).await;
        time
    }

    /// Runs statements, and returns the time of a complete point that has their effects.
    pub(crate) async fn run_to_point(&self, sql: &str) -> Timestamp {
        self.server.psql(&self.database, sql);
        self.followed.reach_point(clock(self.server)).await
    }

    /// Restores tables, or the whole database, exactly into a new database. Returns its name, or the
    /// error.
    pub(crate) async fn restore(
        &mut self,
        time: impl ToString,
        tables: &[&str],
    ) -> Result<String, v1::Fault> {
        // A strict restore without a time refuses a table that is gone.
        let time = time.to_string();
        let (name, job) = self.run_restore(&time, tables, !time.is_empty()).await;
        job.error.map_or(Ok(name), Err)
    }

    /// Like [`Self::restore`], but it also returns the job, and may accept an earlier state.
    pub(crate) async fn run_restore(
        &mut self,
        time: impl ToString,
        tables: &[&str],
        is_strict: bool,
    ) -> (String, v1::Job) {
        self.restores += 1;
        let name = format!("copy_{}", self.restores);
        let cluster = &self.followed.system.cluster;
        let mut request = cluster.restore_request(&time.to_string(), &name);
        request.target = self.followed.system.target();
        let strict = v1::JobOption {
            name: "strict".to_owned(),
            values: vec![is_strict.to_string()],
        };
        request.options = Some(v1::JobOptions {
            given: vec![strict],
        });
        if !tables.is_empty() {
            (self.server).psql("postgres", &format!("CREATE DATABASE {name}"));
            let named = |table: &&str| format!("{}.public.{table}", self.database);
            request.target = Some(v1::Target {
                databases: Vec::new(),
                tables: tables.iter().map(named).collect(),
            });
            request.into_db = std::mem::take(&mut request.new_db_name);
        }
        let submitted = cluster.client().submit_restore(request).await;
        let job = submitted.expect("a restore job").job;
        (name, cluster.until(job, "the restore ends", is_over).await)
    }

    pub(crate) async fn refusal(
        &mut self,
        time: Timestamp,
        tables: &[&str],
        object: &str,
    ) -> v1::Fault {
        let fault = self.restore(time, tables).await.expect_err(object);
        assert_eq!(fault.code, "not-covered", "{fault:?}");
        assert!(fault.message.contains(&format!("{object} (")), "{fault:?}");
        fault
    }

    /// Stops the follower between a round's end and its description, until the result is dropped.
    pub(crate) async fn stall_round(&self) -> FrozenBackend {
        let sender = FrozenBackend::find(self.server, "SELECT pid FROM pg_stat_replication").await;
        // This is the last query between choosing the end and waiting for the WAL sender.
        let waiting = "SELECT pid FROM pg_stat_activity WHERE state = 'idle'
            AND query LIKE '%synchronous_standby_names%' AND state_change < now() - interval '300 ms'";
        let control = FrozenBackend::find(self.server, waiting).await;
        drop(sender);
        control
    }

    /// Waits for the incremental that the follower starts, and returns its description.
    pub(crate) async fn automatic_layer(&self) -> String {
        let client = self.followed.system.cluster.client();
        eventually("an automatic incremental", || async {
            let jobs = client.list_jobs(v1::ListJobsRequest::default()).await;
            let jobs = jobs.ok()?.jobs.into_iter();
            let mut done = jobs.filter(|job| job.state == "succeeded");
            let layer = done.find(|job| job.description.contains("automatic"))?;
            Some(layer.description)
        })
        .await
    }
}

/// A suspended process of a server. It continues when this is dropped.
pub(crate) struct FrozenBackend(String);

impl FrozenBackend {
    /// Waits until a query returns a process id, and suspends that process.
    pub(crate) async fn find(server: &Server, sql: &str) -> Self {
        let found = || async { Some(server.psql("postgres", sql)).filter(|pid| !pid.is_empty()) };
        let frozen = Self(eventually(sql, found).await);
        assert!(frozen.signal("-STOP"));
        frozen
    }

    fn signal(&self, signal: &str) -> bool {
        let status = Command::new("kill").args([signal, &self.0]).status();
        status.is_ok_and(|status| status.success())
    }
}

impl Drop for FrozenBackend {
    fn drop(&mut self) {
        self.signal("-CONT");
    }
}
