//! The kinds of notes and errors. A kind of a newer release is read as none.

use holdfast_types::{FaultKind, MovedDatabase, NoteKind, Shortfall};

use crate::v1;

const NEXT_STEP: &str = "next_step";
const OPEN_EARLY: &str = "open_early";
const ACCESS: &str = "access";
const DATA_AS_OF: &str = "data_as_of";
const SAMPLE: &str = "sample";
const MOVED_DATABASE: &str = "moved_database";
const STANDBY_DROPPED: &str = "standby_dropped";
const NOT_RESTORED: &str = "not_restored";
const SERVER: &str = "server";
const UNREACHABLE: &str = "unreachable";
const NO_FULL_BACKUP: &str = "no_full_backup";
const SHORTFALLS: &str = "shortfalls";

impl From<&NoteKind> for v1::NoteKind {
    fn from(kind: &NoteKind) -> Self {
        let named = |name: &str| Self {
            name: name.to_owned(),
            ..Self::default()
        };
        match kind.clone().bounded() {
            NoteKind::NextStep => named(NEXT_STEP),
            NoteKind::OpenEarly => named(OPEN_EARLY),
            NoteKind::Access => named(ACCESS),
            NoteKind::DataAsOf(time) => Self {
                time: time.to_string(),
                ..named(DATA_AS_OF)
            },
            NoteKind::Sample { description } => Self {
                description,
                ..named(SAMPLE)
            },
            NoteKind::MovedDatabase(MovedDatabase { database, place }) => Self {
                database,
                place,
                ..named(MOVED_DATABASE)
            },
            NoteKind::StandbyDropped => named(STANDBY_DROPPED),
            NoteKind::NotRestored { reason } => Self {
                description: reason,
                ..named(NOT_RESTORED)
            },
        }
    }
}

impl v1::NoteKind {
    /// Returns the kind, or `None` for one of a newer release.
    #[must_use]
    pub fn read(&self) -> Option<NoteKind> {
        let kind = match self.name.as_str() {
            NEXT_STEP => NoteKind::NextStep,
            OPEN_EARLY => NoteKind::OpenEarly,
            ACCESS => NoteKind::Access,
            DATA_AS_OF => NoteKind::DataAsOf(self.time.parse().ok()?),
            SAMPLE => NoteKind::Sample {
                description: self.description.clone(),
            },
            MOVED_DATABASE => NoteKind::MovedDatabase(MovedDatabase {
                database: self.database.clone(),
                place: self.place.clone(),
            }),
            STANDBY_DROPPED => NoteKind::StandbyDropped,
            NOT_RESTORED => NoteKind::NotRestored {
                reason: self.description.clone(),
            },
            _ => return None,
        };
        Some(kind.bounded())
    }
}

impl v1::TypedNote {
    /// Pairs a note's text with its kind.
    #[must_use]
    pub fn new(text: String, kind: &NoteKind) -> Self {
        Self {
            text,
            kind: Some(kind.into()),
        }
    }

    /// Returns the kind, or `None` for one of a newer release.
    #[must_use]
    pub(crate) fn read_kind(&self) -> Option<NoteKind> {
        self.kind.as_ref()?.read()
    }
}

impl From<&FaultKind> for v1::FaultKind {
    fn from(kind: &FaultKind) -> Self {
        let named = |name: &str| Self {
            name: name.to_owned(),
            ..Self::default()
        };
        match kind.clone().bounded() {
            FaultKind::Server { sql_state } => Self {
                sql_state,
                ..named(SERVER)
            },
            FaultKind::Unreachable => named(UNREACHABLE),
            FaultKind::MovedDatabase(MovedDatabase { database, place }) => Self {
                database,
                place,
                ..named(MOVED_DATABASE)
            },
            FaultKind::NoFullBackup => named(NO_FULL_BACKUP),
            FaultKind::Shortfalls { names } => Self {
                accept: names,
                ..named(SHORTFALLS)
            },
        }
    }
}

impl v1::FaultKind {
    /// Returns the kind, or `None` for one of a newer release.
    #[must_use]
    pub fn read(&self) -> Option<FaultKind> {
        let kind = match self.name.as_str() {
            SERVER => FaultKind::Server {
                sql_state: self.sql_state.clone(),
            },
            UNREACHABLE => FaultKind::Unreachable,
            MOVED_DATABASE => FaultKind::MovedDatabase(MovedDatabase {
                database: self.database.clone(),
                place: self.place.clone(),
            }),
            NO_FULL_BACKUP => FaultKind::NoFullBackup,
            SHORTFALLS => FaultKind::Shortfalls {
                names: self.accept.clone(),
            },
            _ => return None,
        };
        Some(kind.bounded())
    }
}

impl From<Shortfall> for v1::Shortfall {
    fn from(shortfall: Shortfall) -> Self {
        Self {
            names: shortfall.names.into_iter().collect(),
            what: shortfall.what,
            remedy: shortfall.remedy,
        }
    }
}

impl From<v1::Shortfall> for Shortfall {
    fn from(shortfall: v1::Shortfall) -> Self {
        Self {
            names: shortfall.names.into_iter().collect(),
            what: shortfall.what,
            remedy: shortfall.remedy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fault_to_wire, wire_to_fault};
    use holdfast_types::{Fault, Timestamp};

    fn moved() -> MovedDatabase {
        MovedDatabase {
            database: "shop".to_owned(),
            place: "shop on db2:5432".to_owned(),
        }
    }

    #[test]
    fn every_kind_survives_the_wire() {
        let description = "half of it".to_owned();
        for kind in [
            NoteKind::NextStep,
            NoteKind::OpenEarly,
            NoteKind::Access,
            NoteKind::DataAsOf(Timestamp::from_micros(1_790_000_000_000_001)),
            NoteKind::Sample { description },
            NoteKind::MovedDatabase(moved()),
            NoteKind::StandbyDropped,
            NoteKind::NotRestored {
                reason: "no server".to_owned(),
            },
        ] {
            assert_eq!(v1::NoteKind::from(&kind).read(), Some(kind));
        }
        let sql_state = "28P01".to_owned();
        for kind in [
            FaultKind::Server { sql_state },
            FaultKind::Unreachable,
            FaultKind::MovedDatabase(moved()),
            FaultKind::NoFullBackup,
            FaultKind::Shortfalls {
                names: vec!["objects".to_owned()],
            },
        ] {
            let fault = Fault::unavailable("any words").with_kind(kind);
            assert_eq!(wire_to_fault(fault_to_wire(&fault)), fault);
        }
    }

    #[test]
    fn a_kind_of_a_newer_release_is_none() {
        let newer = v1::FaultKind {
            name: "thawing".to_owned(),
            ..v1::FaultKind::default()
        };
        assert_eq!(newer.read(), None);
    }
}
