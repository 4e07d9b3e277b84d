//! An application that uses most connections of its server, and keeps migrating.

use holdfast_postgres_testing::Server;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Its idle connections, of a stock server's 100.
const POOL: usize = 55;
/// How long a statement may wait for a lock. The test build is slow, and shares the machine.
const MAX_WAIT: &str = "10s";
const PAUSE: Duration = Duration::from_millis(200);

/// Connections that do nothing, until this is dropped.
pub(super) struct Pool(Vec<Child>);

impl Pool {
    pub(super) fn open(address: &str) -> Self {
        let connect = |_| {
            let mut psql = Command::new(holdfast_postgres_testing::local_binaries().join("psql"));
            psql.args(["-X", address]).stdin(Stdio::piped());
            psql.stdout(Stdio::null()).spawn().expect("psql starts")
        };
        Self((0..POOL).map(connect).collect())
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        for psql in &mut self.0 {
            drop(psql.stdin.take());
            let _ = psql.wait();
        }
    }
}

/// Writes and migrates, each time on a new connection, until it is told to stop. Returns its errors.
pub(super) fn work(server: &Server, is_stopped: &AtomicBool) -> Vec<String> {
    let mut errors = Vec::new();
    for round in 0.. {
        if is_stopped.load(Ordering::Relaxed) {
            break;
        }
        let migration = match round % 40 {
            10 => format!("ALTER TABLE orders ADD COLUMN extra_{round} int"),
            20 => format!("CREATE TABLE step_{round} (id int PRIMARY KEY)"),
            30 => format!("ALTER TABLE orders DROP COLUMN extra_{}", round - 20),
            _ => String::new(),
        };
        let sql = format!(
            "SET ROLE app; SET lock_timeout = '{MAX_WAIT}';
             INSERT INTO orders (note) VALUES ('round {round}'); {migration}"
        );
        errors.extend(server.try_psql("shop", &sql).err());
        std::thread::sleep(PAUSE);
    }
    errors
}
