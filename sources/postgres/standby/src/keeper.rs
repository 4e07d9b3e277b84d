//! The steps that a member's client calls for a standby. Their futures are boxed, as those of a [`Restorer`] are.

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_postgres_restore::Restorer;
use holdfast_source::RestorePurpose;
use holdfast_source::{LayerReader, LoggedRelation, LoggedRestore, StandbyServer, StandbyStep};
use holdfast_types::{Fault, RowSum, Timestamp};

use crate::advance::step_standby;
use crate::cutover::OrderedPromotion;
use crate::opening::StandbyOpening;
use crate::promotion::StandbyPromotion;
use crate::promotion::preview::StandbyPreview;
use crate::read_standby_time;
use crate::server::inspect_standby_server;

/// Keeps the standbys on the server of a [`Restorer`], which loads their first rows.
#[derive(Debug, Clone, Copy)]
pub struct StandbyKeeper<'a> {
    restorer: &'a Restorer,
}

impl<'a> StandbyKeeper<'a> {
    #[must_use]
    pub fn new(restorer: &'a Restorer) -> Self {
        Self { restorer }
    }

    /// Like [`Restorer::begin`], but there is nothing to load if the standby can go on.
    ///
    /// # Errors
    /// Those of a restore, or an error that says why the database cannot be a standby or be promoted.
    pub fn begin(
        self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<Vec<LoggedRelation>, Fault>> {
        Box::pin(async move {
            let resources = self.restorer.resources();
            let opening = StandbyOpening::new(resources, restore, layer_reader);
            if opening.needs_new_standby().boxed().await? {
                self.restorer.begin(restore, layer_reader).await
            } else {
                resources.forget(restore.job);
                Ok(Vec::new())
            }
        })
    }

    /// Opens or promotes the standby, in place of [`Restorer::finish`].
    ///
    /// # Errors
    /// Any error from the server or the layer reader.
    pub fn finish(
        self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<RowSum, Fault>> {
        let resources = self.restorer.resources();
        match &restore.purpose {
            RestorePurpose::Standby(standby) => {
                StandbyOpening::new(resources, restore, layer_reader)
                    .open_standby(standby)
                    .boxed()
            }
            _ => StandbyPromotion::new(resources, restore, layer_reader)
                .promote()
                .boxed(),
        }
    }

    /// See [`holdfast_source::LoggedSource::begin_cutover`].
    pub fn begin_cutover(self) -> Box<dyn holdfast_source::CutoverPromotion + 'a> {
        Box::new(OrderedPromotion::new(self.restorer.resources()))
    }

    /// See [`holdfast_source::LoggedSource::preview_promotion`].
    pub fn preview_promotion(self) -> Box<dyn holdfast_source::PromotionPreview + 'a> {
        Box::new(StandbyPreview(self.restorer.resources()))
    }

    /// See [`holdfast_source::LoggedSource::advance_standby`].
    ///
    /// # Errors
    /// Any error with which a restore of that state would fail. The standby is then unchanged.
    pub fn advance_standby(
        self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<StandbyStep, Fault>> {
        Box::pin(step_standby(
            self.restorer.resources(),
            restore,
            layer_reader,
        ))
    }

    /// See [`holdfast_source::LoggedSource::read_standby_time`].
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn read_standby_time(
        self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Option<Timestamp>, Fault> {
        read_standby_time(&self.restorer.resources().server, restore, layer_reader).await
    }

    /// See [`holdfast_source::LoggedSource::inspect_standby_server`].
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn inspect_standby_server(
        self,
        restore: &LoggedRestore,
    ) -> Result<StandbyServer, Fault> {
        inspect_standby_server(&self.restorer.resources().server, restore).await
    }
}
