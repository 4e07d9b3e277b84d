//! Restores into an existing empty database, for a role that may not create databases.

use holdfast_postgres_server::session::Session;
use holdfast_source::LoggedRestore;
use holdfast_types::Fault;

use crate::select::SelectedDatabase;
use crate::{Marks, RestoreName, Restorer, may_create_databases};

impl Restorer {
    /// Whether this restore goes into an existing empty database, because the role may not create
    /// one. Once the restore has begun, the original decision stands, even if the role's privileges
    /// change. Without a `maintenance` session, it opens one if it must ask the server.
    pub(crate) async fn is_in_place(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        maintenance: Option<&Session>,
    ) -> Result<bool, Fault> {
        let known = database.in_place.get_or_try_init(|| {
            Box::pin(async move {
                match maintenance {
                    Some(session) => self.decide_in_place(restore, database, session).await,
                    None => {
                        let session = self.target.maintenance().await?;
                        self.decide_in_place(restore, database, &session).await
                    }
                }
            })
        });
        known.await.copied()
    }

    async fn decide_in_place(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        session: &Session,
    ) -> Result<bool, Fault> {
        let target = &self.target;
        let name = &database.name;
        let hidden = RestoreName::new(restore.job, database.number);
        if target.has_database(session, hidden.database()).await? {
            return Ok(false);
        }
        if !may_create_databases(session).await? {
            return Ok(true);
        }
        if !target.has_database(session, name).await? {
            return Ok(false);
        }
        match target.local_session(name).await {
            Ok(session) => Marks::of(&hidden).exist(&session).await,
            Err(fault) if fault.is_retryable() => Err(fault),
            Err(_) => Ok(false),
        }
    }
}
