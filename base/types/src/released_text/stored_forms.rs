//! Texts that are stored formats, because collections and servers have only a text field for them: the reason of
//! a gap or a pin, and the place of a moved database. Every release reads and writes them.
//!
//! Each form is written and read only here, and its frame must not change. The words inside a frame are free.

use serde_json::{Deserializer, Value};
use std::fmt;

use crate::{LogGap, LossAlarm, MovedDatabase};

const MOVED: &str = "a cutover has moved database ";
const MOVED_TO: &str = " to ";
const ON_SERVER: &str = " on ";

/// The start of the reason of a pin that keeps the last state before a loss.
const LOSS: &str = "unconfirmed loss [";

/// The last of an alarm's tags if its databases have kept their rows.
const ROWS_KEPT: &str = "rows-kept";

/// Separates the alarm from the reason for which the chain was pinned before.
const EARLIER_PIN: &str = " | also pinned: ";

/// The start of the reason of an unreadable table.
const UNREADABLE: &str = "it cannot be read: ";

/// Precedes a statement at the end of a gap's reason.
const REMEDY: &str = "; to fix it: ";

/// The start of the object of a gap that is a whole database.
const DATABASE: &str = "database ";

/// Finds the form of a move inside a text.
pub(super) fn find_move(text: &str) -> Option<MovedDatabase> {
    let (_, rest) = text.split_once(MOVED)?;
    let (database, rest) = read_string(rest)?;
    let (place, _) = read_string(rest.strip_prefix(MOVED_TO)?)?;
    Some(MovedDatabase { database, place })
}

/// Reads the JSON string at the start of a text. Returns it and the remaining text.
fn read_string(text: &str) -> Option<(String, &str)> {
    let mut strings = Deserializer::from_str(text).into_iter::<String>();
    let string = strings.next()?.ok()?;
    Some((string, text.get(strings.byte_offset()..)?))
}

/// Writes the reason for which a layer lacks the database.
impl fmt::Display for MovedDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let database = Value::from(self.database.as_str());
        let place = Value::from(self.place.as_str());
        write!(f, "{MOVED}{database}{MOVED_TO}{place}")
    }
}

impl MovedDatabase {
    /// Whether a layer lacks a database for this reason because of a move.
    #[must_use]
    pub fn is_reason(reason: &str) -> bool {
        find_move(reason).is_some()
    }

    /// Writes a place. `server` is `host:port`.
    #[must_use]
    pub fn write_place(database: &str, server: &str) -> String {
        format!("{database}{ON_SERVER}{server}")
    }

    /// Returns the database and the server of a place.
    #[must_use]
    pub fn read_place(place: &str) -> Option<(&str, &str)> {
        place.rsplit_once(ON_SERVER)
    }
}

impl LossAlarm {
    /// Reads the alarm in a pin's reason, if there is one.
    #[must_use]
    pub fn of_pin(reason: &str) -> Option<Self> {
        let (tags, rest) = reason.strip_prefix(LOSS)?.split_once("] at ")?;
        let (noticed_at, rest) = rest.split_once(": ")?;
        let (text, earlier_pin) = match rest.split_once(EARLIER_PIN) {
            Some((text, earlier)) => (text, Some(earlier.to_owned())),
            None => (rest, None),
        };
        let mut databases: Vec<String> = tags.split_whitespace().map(str::to_owned).collect();
        Some(Self {
            keeps_rows: databases.pop_if(|tag| tag == ROWS_KEPT).is_some(),
            databases,
            noticed_at: noticed_at.parse().ok()?,
            text: text.to_owned(),
            earlier_pin,
        })
    }

    /// Writes the reason of its pin.
    #[must_use]
    pub fn to_pin(&self) -> String {
        let mut tags = self.databases.clone();
        tags.extend(self.keeps_rows.then(|| ROWS_KEPT.to_owned()));
        let mut reason = format!(
            "{LOSS}{}] at {}: {}",
            tags.join(" "),
            self.noticed_at,
            self.text
        );
        if let Some(earlier) = &self.earlier_pin {
            reason += EARLIER_PIN;
            reason += earlier;
        }
        reason
    }
}

impl LogGap {
    /// The reason of an object that no layer has yet.
    pub const NEW: &str = "created since the last backup";
    /// The reason of an object that the newest layer has, and the source has lost.
    pub const DROPPED: &str = "dropped since the last backup";

    /// Returns the reason of a table that the role cannot read.
    #[must_use]
    pub fn explain_unreadable(why: &str, remedy: Option<&str>) -> String {
        let remedy = remedy.map(|remedy| format!("{REMEDY}{remedy}"));
        format!("{UNREADABLE}{why}{}", remedy.unwrap_or_default())
    }

    /// Returns whether a reason is that of such a table. No layer and no complete point has it either.
    #[must_use]
    pub fn is_unreadable(reason: &str) -> bool {
        reason.starts_with(UNREADABLE)
    }

    /// Adds the statement after which the log would have the changes of a readable table.
    pub fn add_remedy(&mut self, statement: &str) {
        if !Self::is_unreadable(&self.reason) {
            self.reason = format!("{}{REMEDY}{statement}", self.reason);
        }
    }

    /// Returns the statement that [`Self::add_remedy`] has added to a reason.
    #[must_use]
    pub fn find_remedy(reason: &str) -> Option<&str> {
        let (why, statement) = reason.split_once(REMEDY)?;
        (!Self::is_unreadable(why)).then_some(statement)
    }

    /// Returns the object of a gap that is a whole database. Another database's follower reports it.
    #[must_use]
    pub fn name_database(name: &str) -> String {
        format!("{DATABASE}{name}")
    }

    /// Returns whether an object is a whole database.
    pub(crate) fn is_database(object: &str) -> bool {
        object.starts_with(DATABASE)
    }

    /// Returns whether this gap is a database that no layer has yet.
    #[must_use]
    pub fn is_new_database(&self) -> bool {
        self.find_new_database().is_some()
    }

    /// Returns the name of the database, if this gap is a database that no layer has yet.
    #[must_use]
    pub fn find_new_database(&self) -> Option<&str> {
        let name = self.object.strip_prefix(DATABASE);
        name.filter(|_| self.reason == Self::NEW)
    }
}
