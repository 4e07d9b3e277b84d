//! Restores into an existing empty database, for a role that may not create databases.

use holdfast_source::LoggedRestore;
use holdfast_types::Fault;

use super::Restorer;
use super::selection::SelectedDatabase;
use crate::restore::{Marks, RestoreName, may_create_databases};

impl Restorer {
    /// Whether this restore goes into an existing empty database, because the role may not create
    /// one. Once the restore has begun, the original decision stands, even if the role's privileges
    /// change.
    pub(super) async fn is_in_place(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
    ) -> Result<bool, Fault> {
        let (target, name) = (&self.target, &database.name);
        let session = target.maintenance().await?;
        let hidden = RestoreName::new(restore.job, database.number);
        if target.has_database(&session, hidden.database()).await? {
            return Ok(false);
        }
        if !may_create_databases(&session).await? {
            return Ok(true);
        }
        if !target.has_database(&session, name).await? {
            return Ok(false);
        }
        drop(session);
        match target.session(name).await {
            Ok(session) => Marks::of(&hidden).exist(&session).await,
            Err(fault) if fault.is_retryable() => Err(fault),
            Err(_) => Ok(false),
        }
    }
}
