//! Reads what a restore selects from the backup, and remembers that selection for the job's later tasks.

use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::provider::{Profile, Provider, is_provider_database};
use holdfast_postgres_state::increment::KnownState;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, JobId, Target};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::OnceCell;

use crate::for_standby::pg_cron::set_job_tables_apart;
use crate::plan::roles;
use crate::provider_share::SourceServer;
use crate::select::{SelectedDatabase, Selection};
use crate::{RestoreServer, lock};

/// The number of restores whose catalogs are cached in memory.
const KEPT_SELECTIONS: usize = 2;

/// Reads and caches the selections of the restores onto one server.
#[derive(Debug)]
pub struct Selector {
    server: RestoreServer,
    /// The cached selections, most recent last.
    selections: Mutex<Vec<(JobId, Arc<Selection>)>>,
    scratch_dirs: Arc<ScratchDirs>,
    /// The provider whose software the user runs on this server, once that is known.
    own_installation: OnceCell<Provider>,
}

impl Selector {
    pub(crate) fn new(server: RestoreServer, scratch_dirs: Arc<ScratchDirs>) -> Self {
        Self {
            server,
            selections: Mutex::default(),
            scratch_dirs,
            own_installation: OnceCell::new(),
        }
    }

    /// Drops a job's cached selection.
    pub(crate) fn forget(&self, job: JobId) {
        lock(&self.selections).retain(|(owner, _)| *owner != job);
    }

    /// Returns the restore's selection from its layers, which is read once and cached.
    pub async fn select_cached(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Arc<Selection>, Fault> {
        let known = |kept: &Vec<(JobId, Arc<Selection>)>| {
            let found = kept.iter().find(|(job, _)| *job == restore.job);
            found.map(|(_, selection)| Arc::clone(selection))
        };
        if let Some(selection) = known(&lock(&self.selections)) {
            return Ok(selection);
        }
        let selection = self.select(restore, None, layer_reader);
        Ok(self.keep(restore.job, Box::pin(selection).await?))
    }

    /// Caches a job's selection.
    pub(crate) fn keep(&self, job: JobId, selection: Selection) -> Arc<Selection> {
        let selection = Arc::new(selection);
        let mut kept = lock(&self.selections);
        kept.retain(|(owner, _)| *owner != job);
        if kept.len() >= KEPT_SELECTIONS {
            kept.remove(0);
        }
        kept.push((job, Arc::clone(&selection)));
        selection
    }

    /// Selects what a restore reads, without the provider's databases and tables.
    pub async fn select(
        &self,
        restore: &LoggedRestore,
        known: Option<KnownState>,
        layer_reader: &dyn LayerReader,
    ) -> Result<Selection, Fault> {
        let reading = Selection::read_since(restore, known, layer_reader, &self.scratch_dirs);
        let mut selection = Box::pin(reading).await?;
        if restore.target == Target::Source {
            selection
                .databases
                .retain(|database| !is_provider_database(&database.name));
        }
        let mut source = SourceServer::read(restore, &selection.databases, layer_reader).await?;
        if source.provider != Provider::Own
            && source.provider == self.find_own_installation().await?
        {
            source.provider = Provider::Own;
        }
        let source = Arc::new(source);
        for database in &mut selection.databases {
            database.source = Arc::clone(&source);
            if database.chosen().is_none() || database.is_rest() {
                leave_out_tables(database, source.provider.profile())?;
            }
            if restore.purpose.is_of_standby() {
                set_job_tables_apart(database)?;
            }
        }
        Ok(selection)
    }

    /// Returns the provider whose software the restoring role runs as its superuser, as in a
    /// self-hosted Supabase. All of such a server is the user's.
    async fn find_own_installation(&self) -> Result<Provider, Fault> {
        let finding = || async {
            let session = self.server.maintenance().await?;
            if !session.info().superuser {
                return Ok(Provider::Own);
            }
            let roles = roles(&session).await?;
            Ok(Provider::recognise(|sign| roles.contains(sign)))
        };
        Box::pin(self.own_installation.get_or_try_init(finding))
            .await
            .copied()
    }
}

fn leave_out_tables(database: &mut SelectedDatabase, profile: &Profile) -> Result<(), Fault> {
    let name = database.source_name()?.to_owned();
    database.state.relations.retain(|relation| {
        let layout = &relation.layout;
        !profile.has_table(&name, &layout.schema, &layout.name)
    });
    database
        .without
        .forget_missing(|schema, table| profile.has_table(&name, schema, table));
    Ok(())
}
