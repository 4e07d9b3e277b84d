//! The replica from which Holdfast reads the source of a play.

use holdfast_postgres_testing::Server;

use crate::Result;
use crate::script::ReplicaEvent;
use crate::session::Session;

#[derive(Debug)]
pub(super) struct SourceReplica {
    pub(super) server: Server,
}

impl SourceReplica {
    pub(super) fn start(source: &Server) -> Result<Self> {
        configure(source, "wal_keep_size", "1GB")?;
        configure(source, "hot_standby_feedback", "on")?;
        configure(source, "wal_retrieve_retry_interval", "200ms")?;
        Ok(Self {
            server: Server::standby_of(source),
        })
    }

    pub(super) fn is_promoted(&self) -> bool {
        !self.server.data().join("standby.signal").exists()
    }

    pub(super) fn take_event(&self, event: ReplicaEvent) -> Result<()> {
        let delay_replay = |delay| configure(&self.server, "recovery_min_apply_delay", delay);
        match event {
            ReplicaEvent::Follow => delay_replay("0")?,
            ReplicaEvent::Lag => delay_replay("1s")?,
            ReplicaEvent::Stall => delay_replay("1h")?,
            ReplicaEvent::Crash => {
                self.server.kill();
                self.server.launch();
            }
            ReplicaEvent::Promote => {
                Session::open(&self.server, "postgres")?.run("SELECT pg_promote()")?
            }
        }
        Ok(())
    }
}

fn configure(server: &Server, setting: &str, value: &str) -> Result<()> {
    let session = Session::open(server, "postgres")?;
    session.run(&format!("ALTER SYSTEM SET {setting} = '{value}'"))?;
    Ok(session.run("SELECT pg_reload_conf()")?)
}
