//! What else depends on the application's database: a subscriber, an outbox, and a driver that remembers types.

use holdfast_postgres_testing::{Server, run_psql};
use tokio_postgres::types::{Kind, Type};

use crate::background::{connect_to_pooler, query_column, run_apart, wait_until};
use crate::{Application, OWNER, WRITER};

/// The rows that the outbox's reader would never see, although their transactions have ended.
const FUTURE_EVENTS: &str =
    "SELECT count(*) FROM outbox WHERE writer >= pg_snapshot_xmax(pg_current_snapshot())";

#[derive(Debug)]
pub(crate) struct Consumers<'a> {
    /// The server that subscribes to all tables.
    warehouse: &'a Server,
    /// The number of the outbox's enum when the driver started.
    enum_oid: u32,
}

impl<'a> Application<'a> {
    /// Adds the consumers, which both verdicts then check too. The servers must have a superuser. A
    /// [deploy](Self::deploy) would stop the subscriber.
    ///
    /// # Panics
    /// If a server refuses anything.
    pub fn add_consumers(&mut self, warehouse: &'a Server) {
        self.migrate(include_str!("consumers.sql"));
        let database = &self.database;
        let dump = std::process::Command::new(self.server.binaries().join("pg_dump"))
            .args(["--schema-only", "--no-owner", "--no-privileges"])
            .args(["--section=pre-data", &self.server.dsn(database)])
            .output()
            .expect("pg_dump runs");
        let definitions = String::from_utf8(dump.stdout).expect("text");
        warehouse.psql("postgres", "CREATE DATABASE warehouse");
        warehouse.psql("warehouse", &definitions);
        warehouse.psql("warehouse", "ALTER TABLE shop.customers ADD PRIMARY KEY (id); ALTER TABLE shop.products ADD PRIMARY KEY (id)");
        self.server
            .psql(database, "CREATE PUBLICATION everything FOR ALL TABLES");
        let source = self.server.dsn(database);
        let subscribe =
            format!("CREATE SUBSCRIPTION warehouse CONNECTION '{source}' PUBLICATION everything");
        warehouse.psql("warehouse", &subscribe);
        self.consumers = Some(Consumers {
            warehouse,
            enum_oid: self.read_enum_oid(),
        });
    }

    /// Lets the driver forget the numbers of types.
    pub fn restart_driver(&mut self) {
        let enum_oid = self.read_enum_oid();
        if let Some(consumers) = &mut self.consumers {
            consumers.enum_oid = enum_oid;
        }
    }

    fn read_enum_oid(&self) -> u32 {
        let port = self.pooler.port();
        let database = self.database.as_str();
        let oids = run_apart(async move {
            let client = connect_to_pooler(port, database).await;
            query_column(&client, "SELECT 'event_kind'::regtype::oid").await
        });
        oids.expect("the enum exists")[0].parse().expect("a number")
    }

    /// Sends a parameter with the remembered number of its type, as psycopg does.
    ///
    /// # Errors
    /// The server's error, if the enum has another number there.
    pub fn query_with_remembered_type(&self) -> Result<(), tokio_postgres::Error> {
        let Some(consumers) = &self.consumers else {
            return Ok(());
        };
        // Only the number reaches the server. The name lets the library send a string.
        let name = "citext".to_owned();
        let remembered = Type::new(name, consumers.enum_oid, Kind::Simple, "shop".to_owned());
        let port = self.pooler.port();
        let database = self.database.as_str();
        run_apart(async move {
            let client = connect_to_pooler(port, database).await;
            let sql = "SELECT FROM outbox WHERE kind = $1";
            client
                .query_typed(sql, &[(&"placed", remembered)])
                .await
                .map(drop)
        })
    }

    /// Checks that the subscriber gets the newest order, and that the driver works.
    #[track_caller]
    pub(crate) fn assert_consumers_follow(&self) {
        let Some(Consumers { warehouse, .. }) = &self.consumers else {
            return;
        };
        let newest = self.writer.list_orders().pop().expect("an order");
        let sql = format!("SELECT count(*) FROM shop.orders WHERE id = {newest}");
        let follows = wait_until(|| warehouse.psql("warehouse", &sql) == "1");
        assert!(follows, "the subscriber is stuck:\n{}", warehouse.log());
        self.query_with_remembered_type().expect("the driver works");
    }

    /// Checks that the outbox of a restored or promoted database can be read, and that its owner can extend its enum.
    #[track_caller]
    pub(crate) fn assert_outbox_works(&self, server: &Server, database: &str) {
        if self.consumers.is_none() {
            return;
        }
        let run_as = |role, sql| run_psql(&server.dsn_with_password(role, database), sql);
        assert_eq!(run_as(WRITER, FUTURE_EVENTS).as_deref(), Ok("0"));
        let extend = "BEGIN; ALTER TYPE shop.event_kind ADD VALUE 'sent'";
        run_as(OWNER, extend).expect("the owner extends the enum");
    }
}
