//! The descriptions of jobs, in the form of their statements.

use super::{JobSpec, RestoreSpec, VerifySpec};
use crate::options::Options;
use crate::position::AsOf;
use crate::restore_spec::RestoreJob;
use crate::undo::Undo;
use crate::units::count_of;

impl JobSpec {
    /// Returns a one-line description for job lists.
    #[must_use]
    pub fn describe(&self) -> String {
        match self {
            Self::Backup(spec) if spec.is_compaction() => format!(
                "COMPACT {} FROM '{}' IN '{}' INTO '{}'",
                count_of(spec.merged().len(), "layer"),
                spec.path.full,
                spec.collection,
                spec.path
            ),
            Self::Backup(spec) => {
                let own = [
                    (spec.history, "revision_history"),
                    (spec.encryption.is_some(), "encryption"),
                ];
                let own = own.into_iter().filter(|(is_given, _)| *is_given);
                let mut given: Vec<String> = own.map(|(_, name)| name.to_owned()).collect();
                given.extend(spec.options.given());
                let options = if given.is_empty() {
                    String::new()
                } else {
                    format!(" WITH {}", given.join(", "))
                };
                let kind = if spec.parent.is_some() {
                    "INCREMENTAL "
                } else {
                    ""
                };
                // The end of a log-based backup is not known in advance.
                let as_of = if spec.kind.is_logged() {
                    String::new()
                } else {
                    format!(" AS OF SYSTEM TIME '{}'", AsOf::from(spec.end))
                };
                format!(
                    "{kind}BACKUP {} OF SOURCE {} INTO '{}' IN '{}'{as_of}{options}",
                    spec.target, spec.source, spec.path, spec.collection
                )
            }
            Self::Restore(spec) => {
                let state = spec.describe_state();
                match &spec.job {
                    RestoreJob::Restore(_) | RestoreJob::Refresh { .. } => {
                        format!("RESTORE {state}{}", spec.describe_options())
                    }
                    RestoreJob::Test { .. } => format!("RESTORE TEST OF {state}"),
                    RestoreJob::Undo { undo, .. } => spec.describe_undo(undo),
                    RestoreJob::Standby { .. } => format!("STANDBY OF {state}"),
                    RestoreJob::Promotion { .. } => {
                        format!("PROMOTION OF {state}{}", spec.describe_options())
                    }
                }
            }
            Self::Follow(spec) => format!(
                "FOLLOW {} OF SOURCE {} INTO '{}' IN '{}' WITH {}",
                spec.target,
                spec.source,
                spec.path,
                spec.collection,
                spec.options.given().join(", ")
            ),
            Self::Copy(spec) => format!(
                "COPY {} of {} FROM '{}' TO '{}'",
                count_of(spec.layers.len(), "layer"),
                count_of(spec.chains.len(), "chain"),
                spec.collection,
                spec.to.collection
            ),
            Self::Verify(spec) => spec.describe(""),
            Self::CheckFiles(spec) => spec.describe(" WITH check_files"),
            Self::Expire(spec) => format!(
                "EXPIRE {} IN '{}' {}",
                count_of(spec.chains.len(), "chain"),
                spec.collection,
                spec.rule
            ),
        }
    }
}

impl RestoreSpec {
    fn describe_state(&self) -> String {
        let full = self.layers.first().map(|(path, _)| path.full.as_str());
        let place = match self.job {
            RestoreJob::Test { test, .. } if test.is_private => "ON A PRIVATE SERVER FOR",
            _ => "INTO",
        };
        // Only the job finds the time of a dropped object's last state.
        let as_of = match &self.resolved.log_point {
            Some(point) if point.is_upper_bound => AsOf::Latest,
            _ => AsOf::from(self.as_of),
        };
        format!(
            "{} FROM '{}' IN '{}' AS OF SYSTEM TIME '{as_of}' {place} SOURCE {}",
            self.target,
            full.unwrap_or_default(),
            self.collection,
            self.source,
        )
    }

    fn describe_undo(&self, undo: &Undo) -> String {
        format!(
            "{undo} FROM '{}' INTO SOURCE {} WITH on_conflict = '{}'{}",
            self.collection,
            self.source,
            undo.on_conflict.as_str(),
            if undo.fires_triggers {
                ", fire_triggers"
            } else {
                ""
            }
        )
    }

    /// Formats the non-default options for the end of a description.
    fn describe_options(&self) -> String {
        let mut given = self.options().given();
        if let RestoreJob::Refresh { database, .. } = &self.job {
            given.push(format!("refresh = '{}'", database.replace('\'', "''")));
        }
        if self.resolved.name_ending.is_some() {
            given.push("new_name_if_exists".to_owned());
        }
        if given.is_empty() {
            String::new()
        } else {
            format!(" WITH {}", given.join(", "))
        }
    }
}

impl VerifySpec {
    fn describe(&self, options: &str) -> String {
        let full = self.layers.first().map(|(path, _)| path.full.as_str());
        format!(
            "VERIFY {} FROM '{}' IN '{}'{options}",
            count_of(self.layers.len(), "layer"),
            full.unwrap_or_default(),
            self.collection
        )
    }
}
