//! Notices that the application waits for a point: for a table that it reads, for the tables that
//! its pg_dump has locked, or for its snapshot to end.

use holdfast_types::Fault;
use std::convert::Infallible;
use std::time::Duration;

use super::FollowedServer;
use crate::server::dsn::Dsn;

/// The interval between two looks. Most points end before the first, and need no session for it.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// The number of characters of the user's application name that are kept.
const NAME_CHARS: usize = 20;

const IS_IN_THE_WAY: &str = "
SELECT FROM pg_catalog.pg_locks l, pg_catalog.unnest(pg_catalog.pg_blocking_pids(l.pid)) AS b(pid),
    pg_catalog.pg_stat_get_activity(b.pid) a JOIN pg_catalog.pg_database d ON d.oid = a.datid
WHERE NOT l.granted AND pg_catalog.starts_with(a.application_name, $1) AND d.datname = pg_catalog.current_database()";

/// Returns the application name of a point's sessions. That of its pg_dump begins with it.
pub(super) fn application_name(dsn: &Dsn) -> String {
    let own = dsn.application_name.chars().filter(char::is_ascii_graphic);
    format!("{}-point", String::from_iter(own.take(NAME_CHARS)))
}

/// Returns once the point must be given up, which includes that it cannot be watched.
pub(super) async fn wait_until_in_the_way(server: &FollowedServer) -> Fault {
    let Err(fault) = watch(server).await;
    fault
}

async fn watch(server: &FollowedServer) -> Result<Infallible, Fault> {
    tokio::time::sleep(LOOK_INTERVAL).await;
    let session = server.member.control(&server.dsn.database).await?;
    let name = &server.dsn.application_name;
    while session.query(IS_IN_THE_WAY, &[name]).await?.is_empty() {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    Err(Fault::unavailable(
        "a statement of the application waited for a lock, and the point yielded",
    ))
}
