//! Records how far a cutover has come. The record is stored among the standby's marks.

use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_restore::Marks;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::change;

const MARK: &str = "cutover";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CutoverRecord {
    /// The traffic may be paused. The old database may be closed, but its sessions may have gone on.
    Closing,
    Closed {
        /// The state of this time has all commits of the old database.
        time: Timestamp,
        /// The transaction that has closed the old database. If another transaction has altered the database
        /// since, the database may have been open again.
        version: String,
        /// The last values of the sequences. The fence's locks do not stop a sequence, and an application may
        /// keep the numbers that it has drawn.
        sequences: Vec<SequenceValue>,
    },
}

impl CutoverRecord {
    pub(super) async fn read(session: &Session) -> Result<Option<Self>, Fault> {
        let note = Marks::of_standby().notes(session, MARK).await?.pop();
        note.map(|(_, json)| from_json(json.as_bytes())).transpose()
    }

    pub(super) async fn store(&self, session: &Session) -> Result<(), Fault> {
        let json = to_json(self)?;
        change(
            session,
            &Marks::of_standby().replacing_statement(MARK, &String::from_utf8_lossy(&json)),
        )
        .await
    }

    pub(super) async fn remove(session: &Session) -> Result<(), Fault> {
        change(
            session,
            &format!(
                "DELETE FROM {} WHERE mark = '{MARK}'",
                Marks::of_standby().table()
            ),
        )
        .await
    }

    /// Refuses the earlier state to which a restore may fall back, if a cutover has asked for this one.
    pub(crate) async fn check_reached(
        session: &Session,
        asked: Option<Timestamp>,
        reached: Timestamp,
    ) -> Result<(), Fault> {
        Self::refuse_earlier_state(Self::read(session).await?, asked, reached)
    }

    fn refuse_earlier_state(
        record: Option<Self>,
        asked: Option<Timestamp>,
        reached: Timestamp,
    ) -> Result<(), Fault> {
        match record {
            Some(Self::Closed { time, .. }) if asked == Some(time) && reached < time => {
                let message = format!(
                    "the collection has the state of {reached}, and the cutover needs that of {time}"
                );
                Err(Fault::precondition(message)
                    .hint("name the collection that the standby follows, and try again"))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether a cutover has closed the old database with the state of `time`.
    pub(crate) async fn is_closed_at(session: &Session, time: Timestamp) -> Result<bool, Fault> {
        let record = Self::read(session).await?;
        Ok(matches!(record, Some(Self::Closed { time: closed, .. }) if closed == time))
    }

    /// Gives sequences their last values, if the standby is promoted to the state of a cutover.
    pub(crate) async fn update_sequences(
        session: &Session,
        state_time: Timestamp,
        values: &mut [SequenceValue],
    ) -> Result<(), Fault> {
        if let Some(Self::Closed {
            time, sequences, ..
        }) = Self::read(session).await?
            && time == state_time
        {
            let known = sequences.into_iter().filter(|value| !value.is_unknown);
            let mut last: BTreeMap<_, _> = known.map(|value| (value.oid, value)).collect();
            for value in values {
                if let Some(last) = last.remove(&value.oid) {
                    *value = last;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cutover_accepts_no_state_before_its_closing() {
        let at = Timestamp::from_millis;
        let closed = || CutoverRecord::Closed {
            time: at(5),
            version: String::new(),
            sequences: Vec::new(),
        };
        for (record, asked, reached, is_allowed) in [
            (Some(closed()), Some(5), 5, true),
            (Some(closed()), Some(5), 4, false),
            // These promotions have not asked for the state of a closing.
            (Some(closed()), Some(4), 4, true),
            (Some(closed()), None, 4, true),
            (Some(CutoverRecord::Closing), Some(5), 4, true),
            (None, Some(5), 4, true),
        ] {
            let case = format!("{record:?} {asked:?} {reached}");
            let checked = CutoverRecord::refuse_earlier_state(record, asked.map(at), at(reached));
            assert_eq!(checked.is_ok(), is_allowed, "{case}");
        }
    }
}
