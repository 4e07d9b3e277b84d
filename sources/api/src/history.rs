//! The contract for looking into the changes that a chain has kept, and for undoing them.

use async_trait::async_trait;
use holdfast_types::changes::{ChangeFilter, ChangeList, RowHistory, RowQuery};
use holdfast_types::undo::{PlanExtras, Undo, UndoPlan};
use holdfast_types::{Fault, RowCount};
use std::fmt::Debug;
use std::sync::Arc;

use crate::logged::LayerReader;
use crate::notes::Notes;
use crate::steps::Steps;

/// Reads one member's changes from a chain. Each `layer_reader` has all the chain's layers, without
/// compacted ones. Every method may be dropped at any await.
#[async_trait]
pub trait ChangeHistory: Debug + Send + Sync {
    /// Lists transactions. The member is only contacted to evaluate a condition.
    async fn list(
        &self,
        filter: &ChangeFilter,
        layer_reader: &dyn LayerReader,
    ) -> Result<ChangeList, Fault>;

    /// Returns the versions of a row. The member only helps to show their values.
    async fn show_row(
        &self,
        query: &RowQuery,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowHistory, Fault>;

    /// Compares an undo with the member's rows, and changes none of them. `chains` are those of its
    /// period, oldest first.
    async fn plan_undo(
        &self,
        undo: &Undo,
        extras: PlanExtras,
        chains: &[Arc<dyn LayerReader>],
    ) -> Result<UndoPlan, Fault>;

    /// Undoes changes in one transaction, and returns the number of rows that it wrote. Calling it
    /// again changes nothing. It writes nothing if it has a shortfall whose name is not in `accept`.
    async fn undo(
        &self,
        undo: &Undo,
        accept: &[String],
        chains: &[Arc<dyn LayerReader>],
        notes: &Notes,
        steps: &Steps,
    ) -> Result<RowCount, Fault>;
}
