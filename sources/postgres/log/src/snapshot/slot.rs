//! The temporary slot of an exact snapshot.

use holdfast_env::Env;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::replication::{CreatedSlot, ReplicationSession};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::time::Duration;

use crate::hold::{HoldWait, create_slot};

/// A slot that yields the commits which its snapshot does not see. It is dropped with this value.
#[derive(Debug)]
pub struct SnapshotSlot {
    /// The only session that can read the slot.
    pub owner: ReplicationSession,
    pub name: String,
    /// The plugin to try first, and after the creation the one that the slot has.
    pub plugin: Plugin,
}

impl SnapshotSlot {
    pub(super) async fn connect(env: &Env, dsn: &Dsn, plugin: Plugin) -> Result<Self, Fault> {
        let owner = ReplicationSession::connect(env, dsn).await?;
        // A temporary slot belongs to its session, so the backend's pid makes the name unique.
        let name = format!("holdfast_exact_{}", owner.pid());
        Ok(Self {
            owner,
            name,
            plugin,
        })
    }

    /// Creates the slot, with the other plugin if the server refuses the first.
    pub(super) async fn create(
        &mut self,
        watcher: &Session,
        deadline: Duration,
        show: &(dyn Fn(&HoldWait) + Send + Sync),
    ) -> Result<CreatedSlot, Fault> {
        let name = self.name.as_str();
        match create_slot(
            watcher,
            &mut self.owner,
            (name, self.plugin),
            true,
            deadline,
            show,
        )
        .await
        {
            Err(fault) if Plugin::refused_by(&fault).is_some() => {}
            created => return created,
        }
        self.plugin = match self.plugin {
            Plugin::Pgoutput => Plugin::TestDecoding,
            Plugin::TestDecoding => Plugin::Pgoutput,
        };
        create_slot(
            watcher,
            &mut self.owner,
            (name, self.plugin),
            true,
            deadline,
            show,
        )
        .await
    }

    /// Drops the slot, and waits until it is free for others.
    ///
    /// # Errors
    /// Any server error.
    pub async fn release(mut self) -> Result<(), Fault> {
        self.owner.drop_slot(&self.name).await
    }
}
