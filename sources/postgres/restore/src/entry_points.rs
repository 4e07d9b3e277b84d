//! The steps that a member's client calls.
//!
//! An `async fn` is compiled in each crate that awaits it. These futures are boxed, so that all of a restore is
//! compiled once, in this crate.

use futures::future::BoxFuture;
use holdfast_source::{
    LayerReader, LoadProgress, LoggedRelation, LoggedRestore, MemberCheck, StandbyStep,
};
use holdfast_types::{Fault, KeyRange, Relation, RowSum};

use crate::Restorer;

impl Restorer {
    /// See [`holdfast_source::LoggedSource::begin_restore`].
    ///
    /// # Errors
    /// An error that names every object that cannot be restored, or any error from the server or
    /// the layer reader.
    pub fn begin<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<Vec<LoggedRelation>, Fault>> {
        Box::pin(self.begin_restore(restore, layer_reader))
    }

    /// See [`holdfast_source::LoggedSource::load`].
    ///
    /// # Errors
    /// Any error from the server or the layer reader, `Corrupted` if the layers contradict each
    /// other, or a full or failing disk.
    pub fn load<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        relation: &'a Relation,
        range: KeyRange,
        layer_reader: &'a dyn LayerReader,
        progress: &'a mut dyn LoadProgress,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(self.select_and_load(restore, relation, range, layer_reader, progress))
    }

    /// See [`holdfast_source::LoggedSource::finish_restore`]. Finishes the databases one after the
    /// other, and then publishes them all, unless the job is a restore test.
    ///
    /// # Errors
    /// `Corrupted` if the rows of a restore test differ from what the backup knows of them, or any
    /// error from the server or the layer reader.
    pub fn finish<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<RowSum, Fault>> {
        Box::pin(self.finish_restore(restore, layer_reader))
    }

    /// See [`holdfast_source::LoggedSource::check_restore`].
    ///
    /// # Errors
    /// Any error from the server or the layer reader, except those that mean that the restore is
    /// impossible.
    pub fn check<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<MemberCheck, Fault>> {
        Box::pin(self.check_restore(restore, layer_reader))
    }

    /// See [`holdfast_source::LoggedSource::begin_cutover`].
    pub fn begin_cutover(&self) -> Box<dyn holdfast_source::CutoverPromotion + '_> {
        Box::new(crate::standby::cutover::OrderedPromotion::new(self))
    }

    /// See [`holdfast_source::LoggedSource::advance_standby`].
    ///
    /// # Errors
    /// Any error with which a restore of that state would fail. The standby is then unchanged.
    pub fn advance_standby<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<StandbyStep, Fault>> {
        Box::pin(self.step_standby(restore, layer_reader))
    }
}
