//! Makes PgBouncer reload or reconnect without stalling a pool.
//!
//! Both commands end the server logins that are under way in the pools that they affect. With TLS to its servers, a
//! `RELOAD` of release 1.18 affects every pool. PgBouncer takes an ended login for a failed one, and opens no
//! connection for that pool until `server_login_retry` has passed, which is 15 seconds by default.

use holdfast_postgres::server::identifier::literal;
use holdfast_postgres::server::session::PoolerConnection;
use holdfast_types::Fault;
use std::time::Duration;

use super::{PgBouncer, read_cell};

/// How often, and at which interval, a command waits for the logins to end.
const LOGIN_POLLS: u32 = 100;
const LOGIN_POLL_PAUSE: Duration = Duration::from_millis(10);

const RETRY_SETTING: &str = "server_login_retry";

impl PgBouncer {
    /// Runs `RELOAD` or `RECONNECT` while no login is under way, if such a moment comes soon.
    pub(super) async fn ask_between_logins(
        &self,
        console: &PoolerConnection,
        command: &str,
    ) -> Result<(), Fault> {
        for _ in 0..LOGIN_POLLS {
            let pools = self.ask(console, "SHOW POOLS").await?;
            if pools.iter().all(|pool| read_cell(pool, "sv_login") == "0") {
                break;
            }
            tokio::time::sleep(LOGIN_POLL_PAUSE).await;
        }
        self.ask(console, command).await?;
        self.repeat_ended_logins(console).await
    }

    /// Lets each pool with a waiting client log in again at once. PgBouncer does that before its next command.
    async fn repeat_ended_logins(&self, console: &PoolerConnection) -> Result<(), Fault> {
        let config = self.ask(console, "SHOW CONFIG").await?;
        let Some(setting) = config
            .iter()
            .find(|row| read_cell(row, "key") == RETRY_SETTING)
        else {
            return Ok(());
        };
        for value in ["0", read_cell(setting, "value")] {
            let command = format!("SET {RETRY_SETTING} = {}", literal(value));
            self.ask(console, &command).await?;
        }
        Ok(())
    }
}
