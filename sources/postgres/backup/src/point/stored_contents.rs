//! Stores the contents of points only if more than a few sequences have changed, and knows since when
//! nothing has.

use holdfast_postgres_layer::catalog::to_json;
use holdfast_postgres_layer::point::{PointContents, PointDetails};
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_types::{Fault, Millis, Timestamp};

use super::meter::{Meter, SharedObject};

#[derive(Default)]
pub(super) struct StoredContents {
    object: SharedObject,
    /// The sequences in that object.
    sequences: Vec<SequenceValue>,
    /// The last point, and its time.
    last: Option<(PointDetails, Timestamp)>,
    is_unchanged: bool,
}

impl StoredContents {
    /// Makes a point's details name its contents.
    pub(super) async fn store(
        &mut self,
        details: &mut PointDetails,
        contents: &mut PointContents,
        meter: &mut Meter<'_>,
    ) -> Result<(), Fault> {
        let present = std::mem::replace(&mut contents.sequences, self.sequences.clone());
        let known = self.object.find(&to_json(contents)?);
        contents.sequences = present;
        if let Some(name) = known {
            let are_few_moved = details.move_sequences(&self.sequences, &contents.sequences);
            if are_few_moved {
                details.contents = name;
                return Ok(());
            }
        }
        details.contents = self.object.store(to_json(contents)?, meter).await?;
        self.sequences.clone_from(&contents.sequences);
        details.move_sequences(&self.sequences, &contents.sequences);
        Ok(())
    }

    /// Sets [`PointDetails::same_since`] in the point of a time.
    pub(super) fn date(
        &mut self,
        details: &mut PointDetails,
        time: Timestamp,
        recovery_point: Option<Millis>,
    ) {
        let same = self.last.take().filter(|(last, at)| {
            Some(time.since(*at)) <= recovery_point
                && last.catalog == details.catalog
                && last.contents == details.contents
                && last.sequences == details.sequences
        });
        self.is_unchanged = same.is_some();
        details.same_since = same.map_or(Some(time), |(last, _)| last.same_since);
        self.last = Some((details.clone(), time));
    }

    /// See [`holdfast_source::PointAttempt::is_unchanged`].
    pub(super) fn is_unchanged(&self) -> bool {
        self.is_unchanged
    }

    /// See [`holdfast_source::PointMaker::extend_last`].
    pub(super) fn extend_last(&mut self, until: Timestamp) {
        if let Some((_, time)) = &mut self.last {
            *time = until;
        }
    }
}
