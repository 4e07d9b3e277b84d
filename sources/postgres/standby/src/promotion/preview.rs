//! Looks at a standby before its promotion closes the old database.

use async_trait::async_trait;
use holdfast_postgres_restore::plan::plan_restore;
use holdfast_postgres_restore::resources::Resources;
use holdfast_source::{LayerReader, LoggedRestore, Notes, PromotionPreview};
use holdfast_types::{Fault, Timestamp};

use crate::position::StandbyPosition;
use crate::{NextState, enter_standby, find_name, select_next, silence};

pub(crate) struct StandbyPreview<'a>(pub(crate) &'a Resources);

impl StandbyPreview<'_> {
    async fn read_position(
        &self,
        restore: &LoggedRestore,
    ) -> Result<Option<StandbyPosition>, Fault> {
        StandbyPosition::read(&enter_standby(&self.0.server, find_name(restore)?).await?).await
    }

    /// Selects a state of the database that the standby follows.
    async fn select(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<NextState, Fault> {
        let position = self.read_position(restore).await?;
        let position =
            position.ok_or_else(|| Fault::precondition("another job has promoted the standby"))?;
        let known = Some(position.known());
        let next = select_next(&self.0.selector, &silence(restore), known, layer_reader).await?;
        position.check_origin(next.database())?;
        Ok(next)
    }
}

#[async_trait]
impl PromotionPreview for StandbyPreview<'_> {
    fn name_server(&self) -> String {
        self.0.server.dsn().address()
    }

    async fn has_begun(&self, restore: &LoggedRestore) -> Result<bool, Fault> {
        let position = self.read_position(restore).await?;
        Ok(position.is_none_or(|position| position.is_promoted))
    }

    async fn check(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let mut next = Box::pin(self.select(restore, layer_reader)).await?;
        // The promotion moves on from this state.
        for database in &mut next.selection.databases {
            database.findings.retain(|finding| !finding.is_of_time());
        }
        let maintenance = self.0.server.maintenance().await?;
        let quiet = LoggedRestore {
            notes: Notes::default().refusing(&restore.options.accept),
            ..restore.clone()
        };
        let planning = plan_restore(self.0, &quiet, &next.selection, &maintenance, layer_reader);
        let plan = Box::pin(planning).await?;
        plan.refuse()?;
        plan.note(&quiet)
    }

    async fn find_time(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Timestamp, Fault> {
        Ok(Box::pin(self.select(restore, layer_reader)).await?.time)
    }
}
