//! A primary with a replica that synchronises slots, the address that leads to the primary, and the
//! application.

use holdfast_postgres_testing::{Options, Proxy, Release, Server};
use holdfast_test_application::{Application, require_passwords};
use holdfast_tests::STEP_TIMEOUT;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::network::TEST_ADDRESS;

const LOGICAL_SLOTS: &str = "FROM pg_replication_slots WHERE slot_type = 'logical'";

/// The servers, and the application that writes to the primary.
#[derive(Debug)]
pub(super) struct Servers {
    pub(super) application: Application<'static>,
    pub(super) primary: &'static Server,
    /// `None` from a promotion until [`Self::provide_replica`].
    replica: Option<&'static Server>,
    address: Proxy,
}

impl Servers {
    pub(super) async fn start(release: Release) -> Self {
        let primary = Server::start(describe_server(release)).keep_for_test();
        Self {
            application: Application::start(primary),
            primary,
            replica: None,
            address: Proxy::start_on(TEST_ADDRESS, primary.port()).await,
        }
    }

    /// Returns the address that the cluster knows.
    pub(super) fn dsn(&self) -> String {
        let port = self.address.port();
        format!("postgres://postgres@{TEST_ADDRESS}:{port}/postgres")
    }

    /// Ends the cluster's connections. The application keeps its own.
    pub(super) fn cut_connections(&self) {
        self.address.cut();
    }

    /// Returns the replica, and first builds one if there is none.
    pub(super) fn provide_replica(&mut self) -> &'static Server {
        if let Some(replica) = self.replica {
            return replica;
        }
        let slot = "SELECT pg_create_physical_replication_slot('replica', true)";
        self.primary.psql("postgres", slot);
        let replica = Server::standby_of(self.primary).keep_for_test();
        self.set_synchronized_slots("replica");
        self.replica = Some(replica);
        replica
    }

    fn set_synchronized_slots(&self, names: &str) {
        let sql = format!(
            "ALTER SYSTEM SET synchronized_standby_slots = '{names}'; SELECT pg_reload_conf()"
        );
        self.primary.psql("postgres", &sql);
    }

    /// Waits until the replica has a lasting copy of each of Holdfast's slots.
    pub(super) fn wait_for_slots(&mut self) -> Result<(), String> {
        let replica = self.provide_replica();
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            // A copy lasts once its slot has passed the replica's own oldest position.
            let sql = "SELECT pg_current_xact_id(), pg_log_standby_snapshot()";
            self.primary.psql("postgres", sql);
            // A reload ends the pause of the process that synchronises.
            replica.psql("postgres", "SELECT pg_reload_conf()");
            let sql = format!("SELECT slot_name {LOGICAL_SLOTS} AND NOT temporary ORDER BY 1");
            let slots = self.primary.psql("postgres", &sql);
            let copies = replica.psql("postgres", &sql);
            if slots == copies {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("the replica has {copies:?} of the slots {slots:?}"));
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// Lets the primary and Holdfast go on for a time without the replica, and then kills the primary.
    pub(super) fn lose_primary_after(&mut self, time: Duration) {
        let replica = self.provide_replica();
        self.set_synchronized_slots("");
        replica.stop();
        std::thread::sleep(time);
        self.primary.kill();
        replica.launch();
    }

    /// Promotes the replica of a primary that has ended. Nobody reaches it before [`Self::switch_to`].
    pub(super) fn promote(&mut self) -> &'static Server {
        let replica = self.replica.take().expect("a replica");
        assert_eq!(replica.psql("postgres", "SELECT pg_promote()"), "t");
        replica
    }

    /// Stops both servers, and returns an upgraded primary. Nobody reaches it before [`Self::switch_to`].
    pub(super) fn upgrade(&mut self, release: Release) -> &'static Server {
        // As the manual says, PostgreSQL 17.4 cannot be upgraded with this limit.
        let reset = "ALTER SYSTEM SET max_slot_wal_keep_size = -1";
        self.primary.psql("postgres", reset);
        self.primary.stop();
        if let Some(replica) = self.replica.take() {
            replica.stop();
        }
        let options = describe_server(release).initdb("--no-data-checksums");
        Server::upgraded_from(self.primary, options).keep_for_test()
    }

    /// Returns the acknowledged orders that a server lacks.
    pub(super) fn list_lacking_orders(&self, server: &Server) -> Vec<i64> {
        let present = server.psql("shop", "SELECT id FROM shop.orders");
        let present: BTreeSet<i64> = present.lines().flat_map(str::parse).collect();
        let orders = self.application.order_log().list();
        let ids = orders.iter().map(|order| order.id);
        ids.filter(|id| !present.contains(id)).collect()
    }

    /// Leads the application and the cluster to a new primary.
    pub(super) fn switch_to(&mut self, server: &'static Server) {
        // No id is used twice, so an id tells to which history its order belongs.
        let orders = self.application.order_log().list();
        let unused = orders.last().expect("an order").id + 100;
        server.psql(
            "shop",
            &format!("SELECT setval('shop.orders_id_seq', {unused})"),
        );
        self.application.reconnect(server);
        self.address.lead_to(server.port());
        std::fs::remove_dir_all(self.primary.data()).expect("the old primary's files are removed");
        self.primary = server;
    }
}

pub(super) fn drop_slots(server: &Server) {
    let sql = format!("SELECT pg_drop_replication_slot(slot_name) {LOGICAL_SLOTS}");
    server.psql("postgres", &sql);
}

/// A replica inherits these options. They have no effect on a primary.
fn describe_server(release: Release) -> Options {
    require_passwords(Options::of_release(release))
        .set("primary_slot_name", "replica")
        .set("hot_standby_feedback", "on")
        .set("sync_replication_slots", "on")
}
