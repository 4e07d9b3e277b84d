//! What a segment of the collected log says about its database.

use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_layer::description::{Description, Details, RelationState};
use holdfast_postgres_layer::revisions::LogMoment;
use holdfast_postgres_schema::PG_CLASS;
use holdfast_postgres_schema::definition_marks::{DefinitionMark, ObjectKey};
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_source::LogReader;
use holdfast_types::{Fault, RelationId, SegmentId, Timestamp};
use std::collections::BTreeSet;

/// The state of a database after a segment.
#[derive(Debug, Clone)]
pub struct SegmentState {
    /// The segment's end.
    pub end: u64,
    pub description: Description,
    pub details: Details,
    /// The schemas and names of the tables that were dropped after the moment.
    revived: BTreeSet<(String, String)>,
}

impl SegmentState {
    pub async fn read(
        log: &dyn LogReader,
        database: RelationId,
        segment: SegmentId,
    ) -> Result<Self, Fault> {
        let (description, details) = log.description(database, segment).await?;
        Ok(Self {
            end: segment.end,
            description: Description::decode(&description)?,
            details: from_json(&details)?,
            revived: BTreeSet::new(),
        })
    }

    /// Returns the state at a time in the segment. It has the tables as they were before later DDL, as
    /// far as that is known.
    pub fn at(mut self, time: Timestamp) -> Self {
        for (oid, table) in std::mem::take(&mut self.details.dropped) {
            if time <= table.until {
                self.revive(oid, table.mark, table.relation);
            }
        }
        self.revive_former(|until| time <= until.time);
        self
    }

    /// Lists the last times at which [`Self::at`] has a table as it was before DDL.
    pub fn list_last_times(&self) -> impl Iterator<Item = Timestamp> {
        let revisions = self.description.revisions.iter();
        let revisions = revisions.flat_map(|all| all.tables.values().flatten());
        let former = revisions.filter_map(|revision| Some(revision.before.as_ref()?.until?.time));
        let dropped = self.details.dropped.values();
        dropped.map(|table| table.until).chain(former)
    }

    fn revive_former(&mut self, includes: impl Fn(LogMoment) -> bool) {
        let Some(revisions) = self.description.revisions.take() else {
            return;
        };
        for (oid, former) in revisions.list_former(includes) {
            // The lines themselves show whether they fit the former table.
            self.description.unusable.remove(&oid);
            self.revive(oid, former.mark, former.relation.clone());
        }
        self.description.revisions = Some(revisions);
    }

    fn revive(&mut self, oid: Oid, mark: DefinitionMark, relation: RelationState) {
        let schema = &mut self.description.schema;
        self.revived
            .insert((relation.schema.clone(), relation.name.clone()));
        schema.marks.insert(ObjectKey::new(PG_CLASS, oid), mark);
        schema.relations.insert(oid, relation);
    }

    /// Returns whether a sequence was dropped with its table after the moment.
    pub fn was_dropped(&self, sequence: &SequenceValue) -> bool {
        let owner = sequence.owned_by.as_ref();
        owner.is_some_and(|owner| self.revived.contains(&(owner.0.clone(), owner.1.clone())))
    }

    /// Replaces a layer's values of sequences with those that were read after the moment. A
    /// dropped sequence could not be read, so it continues from the values in its column.
    pub fn update(&self, sequences: &mut [SequenceValue]) {
        let values = self.description.sequences_with(&self.details);
        for sequence in sequences {
            if let Some(value) = values.get(&sequence.oid) {
                (sequence.last_value, sequence.is_called) = *value;
                sequence.is_unknown = false;
            } else if self.was_dropped(sequence) {
                sequence.is_unknown = true;
            }
        }
    }

    /// Reads a segment's state, with definitions that include every commit before `upto`. They come
    /// from a later segment if a transaction was still open. Returns `None` if there is none.
    pub async fn including(
        log: &dyn LogReader,
        database: RelationId,
        segment: SegmentId,
        upto: WalPosition,
    ) -> Result<Option<Self>, Fault> {
        let mut own = Self::read(log, database, segment).await?;
        if own.details.visible_before >= upto {
            own.revive_former(|until| upto <= until.end);
            return Ok(Some(own));
        }
        // Any later segment that sees all commits before `upto` serves as proof, but an early
        // segment has fewer unrelated gaps. So the search goes forward in doubling steps.
        let later = log.segments_after(database, segment).await?;
        for (number, id) in (1..=later.len()).zip(&later) {
            if !number.is_power_of_two() && number < later.len() {
                continue;
            }
            let mut state = Self::read(log, database, *id).await?;
            if state.details.visible_before >= upto {
                state.end = own.end;
                state.description.sequences = own.description.sequences;
                state.details.sequences = own.details.sequences;
                state.revive_former(|until| upto <= until.end);
                return Ok(Some(state));
            }
        }
        Ok(None)
    }

    /// Like [`Self::including`], for a reader of the logged commits before `upto`. None of those can depend on a
    /// transaction that is still open, so the segment's own definitions do.
    pub async fn for_logged_commits(
        log: &dyn LogReader,
        database: RelationId,
        segment: SegmentId,
        upto: WalPosition,
    ) -> Result<Self, Fault> {
        if let Some(state) = Self::including(log, database, segment, upto).await? {
            return Ok(state);
        }
        let mut own = Self::read(log, database, segment).await?;
        own.revive_former(|until| upto <= until.end);
        Ok(own)
    }
}
