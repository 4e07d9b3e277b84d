//! The shortfalls that a source finds in a restore, an export or a promotion, and the names that accept them.
//!
//! A shortfall means that rows are missing or wrong. Anything that leaves the data whole is only a problem.

use holdfast_types::Shortfall;
use std::collections::{BTreeMap, BTreeSet};

/// The most objects of one kind that a refusal asks the user to name. Beyond that, it offers the kind.
const MAX_NAMED_OBJECTS: usize = 3;

/// The way in which a result's rows are missing or wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShortfallKind {
    /// The rows of this table.
    Table(String),
    /// The rows of any table.
    Rows,
    /// This database is missing.
    Database(String),
    /// Large objects are missing.
    LargeObjects,
    /// Sequences lack their values.
    Sequences,
    /// The rows break a key or a check.
    Constraints,
    /// The newest whole state lacks commits that the log has.
    LastCommits,
    /// The state is an older one than that of the requested time.
    OlderState,
    /// The newest state has lost most of its rows.
    Emptied,
    /// No link says which rows of this table are the customer's.
    Links(String),
    /// One customer's copy has rows of others.
    OtherCustomers,
    /// The database of this name belongs to another application, which would lose it.
    OtherApplication(String),
    /// The server lacks a setting on which the answers depend.
    Settings,
}

impl ShortfallKind {
    /// Returns what the user types to accept it.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Table(table) => format!("rows:{table}"),
            Self::Rows => "rows".to_owned(),
            Self::Database(database) => format!("database:{database}"),
            Self::LargeObjects => "large-objects".to_owned(),
            Self::Sequences => "sequences".to_owned(),
            Self::Constraints => "constraints".to_owned(),
            Self::LastCommits => Shortfall::LAST_COMMITS.to_owned(),
            Self::OlderState => Shortfall::OLDER_STATE.to_owned(),
            Self::Emptied => Shortfall::EMPTIED.to_owned(),
            Self::Links(table) => format!("links:{table}"),
            Self::OtherCustomers => "other-customers".to_owned(),
            Self::OtherApplication(database) => format!("other-application:{database}"),
            Self::Settings => "settings".to_owned(),
        }
    }

    /// Creates a shortfall of this kind.
    pub fn describe(&self, what: impl Into<String>, remedy: Option<&str>) -> Shortfall {
        Shortfall::new(self.name(), what, remedy.unwrap_or_default())
    }
}

/// Returns a name without its object: `rows` for `rows:public.orders`.
fn strip_object(name: &str) -> &str {
    name.split_once(':').map_or(name, |(kind, _)| kind)
}

/// Decides which shortfalls stop a job, and collects those until the job checks them.
#[derive(Debug, Default)]
pub(crate) struct ShortfallGate {
    /// The names that the user has typed. The name of a kind accepts all its objects.
    pub(crate) accepted: Vec<String>,
    /// `None` if the job refuses nothing.
    pub(crate) stopping: Option<Vec<Shortfall>>,
}

impl ShortfallGate {
    pub(crate) fn accepts(&self, shortfall: &Shortfall) -> bool {
        shortfall.names.iter().all(|name| {
            let mut accepted = self.accepted.iter();
            accepted.any(|typed| typed == name || typed == strip_object(name))
        })
    }

    /// Returns the shortfalls that stop the job. Where many are of one kind, they have its name.
    pub(crate) fn list_stopping(&self) -> Vec<Shortfall> {
        let stopping = || self.stopping.iter().flatten();
        let mut kinds: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for name in stopping().flat_map(|shortfall| &shortfall.names) {
            kinds.entry(strip_object(name)).or_default().insert(name);
        }
        kinds.retain(|kind, names| names.len() > MAX_NAMED_OBJECTS || names.contains(kind));
        let shorten = |name: &String| match strip_object(name) {
            kind if kinds.contains_key(kind) => kind.to_owned(),
            _ => name.clone(),
        };
        let shortened = stopping().map(|shortfall| Shortfall {
            names: shortfall.names.iter().map(shorten).collect(),
            ..shortfall.clone()
        });
        shortened.collect()
    }
}
