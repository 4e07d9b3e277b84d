//! Records how long statements wait for Holdfast's locks and snapshots.
//!
//! The server tells who waits for whom. A statement's duration would also depend on the machine's load.

use holdfast_postgres_testing::Server;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::UnixStream;

use crate::background::{BackgroundLoop, log_in, query_column};

const INTERVAL: Duration = Duration::from_millis(200);

/// Selects the milliseconds of each wait of the application, and what it waits for.
const WAITS: &str = "
SELECT round(1000 * extract(epoch FROM clock_timestamp() - l.waitstart)) || ' ' || waiter.query || ', behind ' || holder.query
FROM pg_locks l JOIN pg_stat_activity waiter USING (pid)
JOIN pg_stat_activity holder ON holder.pid = ANY (pg_blocking_pids(l.pid))
WHERE NOT l.granted AND waiter.usename LIKE 'shop%' AND waiter.application_name NOT LIKE 'holdfast%'
  AND holder.application_name LIKE 'holdfast%'";

#[derive(Debug, Default, Clone)]
struct LockWait {
    length: Duration,
    statements: String,
}

#[derive(Debug)]
pub(crate) struct WaitMonitor {
    longest: Arc<Mutex<LockWait>>,
    _thread: BackgroundLoop,
}

impl WaitMonitor {
    pub(crate) fn start(server: &Server) -> Self {
        let longest = Arc::new(Mutex::new(LockWait::default()));
        let shared = Arc::clone(&longest);
        let path = server
            .directory()
            .join(format!(".s.PGSQL.{}", server.port()));
        let superuser = server.superuser();
        let database = server.find_lasting_database();
        let thread = BackgroundLoop::start(async move |is_stopped| {
            let socket = UnixStream::connect(path).await.expect("the server listens");
            let client = log_in(socket, &superuser, database).await;
            while !is_stopped.load(Ordering::Relaxed) {
                let waits = match query_column(&client, WAITS).await {
                    Ok(waits) => waits,
                    Err(error)
                        if error
                            .as_db_error()
                            .is_some_and(|error| error.severity() == "ERROR") =>
                    {
                        panic!("{error:?}")
                    }
                    // The test has stopped the server.
                    Err(_) => return,
                };
                for wait in waits {
                    record(&mut shared.lock(), &wait);
                }
                tokio::time::sleep(INTERVAL).await;
            }
        });
        Self {
            longest,
            _thread: thread,
        }
    }

    #[track_caller]
    pub(crate) fn assert_waits_within(&self, limit: Duration) {
        let LockWait { length, statements } = self.longest.lock().clone();
        assert!(
            length <= limit,
            "the application waited {length:?}: {statements}"
        );
    }
}

fn record(longest: &mut LockWait, row: &str) {
    let (millis, statements) = row.split_once(' ').expect("a length and the statements");
    let length = Duration::from_millis(millis.parse().expect("milliseconds"));
    if length > longest.length {
        *longest = LockWait {
            length,
            statements: statements.to_owned(),
        };
    }
}
