//! The output plugins through which a slot's changes are read.

use holdfast_types::{ErrorCode, Fault};
use serde::{Deserialize, Serialize};

use crate::session::{is_undefined_function, sql_state};

/// The options of `test_decoding`. DDL prints no line of its own, so a migration may be an empty
/// transaction.
pub const TEST_DECODING_OPTIONS: [(&str, &str); 2] =
    [("include-timestamp", "on"), ("skip-empty-xacts", "off")];

/// An output plugin of logical decoding. A chain keeps the one that it starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Plugin {
    /// Prints the changes of all tables as text, under their names. It needs nothing in the database.
    TestDecoding,
    /// Sends the changes of a publication's tables in binary, under their OIDs.
    Pgoutput,
}

impl Plugin {
    /// Returns the name by which the server knows it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::TestDecoding => "test_decoding",
            Self::Pgoutput => "pgoutput",
        }
    }

    /// Whether the log has the changes of a publication's tables only. Otherwise it has those of
    /// every logged table, so it accounts for each row that comes or goes.
    pub const fn needs_publication(self) -> bool {
        matches!(self, Self::Pgoutput)
    }

    /// Whether the log has names and values as text. Otherwise it has OIDs and the stored bytes.
    pub const fn prints_text(self) -> bool {
        matches!(self, Self::TestDecoding)
    }

    /// Returns the plugin with a name, if Holdfast can read it.
    pub fn named(name: &str) -> Option<Self> {
        let mut all = [Self::TestDecoding, Self::Pgoutput].into_iter();
        all.find(|plugin| plugin.name() == name)
    }

    /// Returns the plugin of a hold that has this publication, or none.
    pub fn of_publication<T>(publication: Option<T>) -> Self {
        publication.map_or(Self::TestDecoding, |_| Self::Pgoutput)
    }

    /// Returns the plugin that the server lacks or forbids, if an error from a slot says so.
    pub fn refused_by(fault: &Fault) -> Option<Self> {
        sql_state(fault).and(Self::named_in(&fault.message))
    }

    pub(crate) fn named_in(message: &str) -> Option<Self> {
        let mut all = [Self::TestDecoding, Self::Pgoutput].into_iter();
        all.find(|plugin| message.contains(plugin.name()))
    }

    /// Whether an error says that `output_plugin_libraries` forbids a plugin.
    pub fn is_forbidden(fault: &Fault) -> bool {
        sql_state(fault) == Some("42501") && Self::refused_by(fault).is_some()
    }

    /// Ends the chain if an error says that the server no longer allows its plugin.
    pub fn explain_refusal(fault: Fault) -> Fault {
        if !Self::is_forbidden(&fault) {
            return fault;
        }
        let message = format!(
            "the server no longer allows the chain's plugin: {}",
            fault.message
        );
        Fault::new(ErrorCode::HistoryGone, message).caused_by(fault.cause).hint(
            "add it to output_plugin_libraries, or take a full backup: it starts a chain with what is allowed",
        )
    }

    /// Recognises an error which says that a slot can never deliver a row. Returns how to avoid such rows.
    pub fn recognise_unprintable(self, fault: &Fault) -> Option<&'static str> {
        let state = sql_state(fault);
        // Matching the English text is safe, because the server does not translate internal errors.
        let says = |words| state == Some("XX000") && fault.message.contains(words);
        if says("could not map filenode") || says("could not map filenumber") {
            // A new slot can overlook DDL that commits while the slot waits for other transactions.
            return Some(
                "PostgreSQL has overlooked a schema change while it created the slot, which seldom happens",
            );
        }
        // The text of a row may have at most 1 GiB.
        let is_too_large = state == Some("54000") || says("invalid memory alloc request size");
        match self {
            Self::TestDecoding if is_too_large => Some("start the next chain with --publication"),
            // The type of a new column has a part without a binary form.
            Self::Pgoutput if is_undefined_function(fault) => {
                Some("a new chain leaves such a table out of its publication")
            }
            // A bad value or an internal error comes again at each attempt. Only 22023 concerns our options.
            _ if state.is_some_and(|state| {
                state != "22023"
                    && ["22", "38", "39", "54", "P0", "XX"]
                        .iter()
                        .any(|class| state.starts_with(class))
            }) =>
            {
                Some("the server fails to decode that change")
            }
            _ => None,
        }
    }
}
