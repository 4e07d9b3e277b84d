//! The descriptions of jobs, in the form of their statements.

use super::{JobSpec, RestoreSpec, VerifySpec};
use crate::position::AsOf;

impl JobSpec {
    /// Returns a one-line description for job lists.
    #[must_use]
    pub fn describe(&self) -> String {
        match self {
            Self::Backup(spec) if spec.is_compaction() => format!(
                "COMPACT {} layer(s) FROM '{}' IN '{}' INTO '{}'",
                spec.merged().len(),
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
                given.extend(spec.job_options.given());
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
            Self::Restore(spec) if spec.job_options.undo.is_some() => spec.describe_undo(),
            Self::Restore(spec) => format!(
                "RESTORE {}{} FROM '{}' IN '{}' AS OF SYSTEM TIME '{}' INTO SOURCE {}{}",
                spec.job_options.scratch.map_or("", |_| "TEST OF "),
                spec.target,
                spec.layers
                    .first()
                    .map(|(path, _)| path.full.as_str())
                    .unwrap_or_default(),
                spec.collection,
                AsOf::from(spec.as_of),
                spec.source,
                spec.options()
            ),
            Self::Follow(spec) => format!(
                "FOLLOW {} OF SOURCE {} INTO '{}' IN '{}' WITH {}",
                spec.target,
                spec.source,
                spec.path,
                spec.collection,
                spec.job_options.given().join(", ")
            ),
            Self::Copy(spec) => format!(
                "COPY {} layer(s) of {} chain(s) FROM '{}' TO '{}'",
                spec.layers.len(),
                spec.chains.len(),
                spec.collection,
                spec.to.collection
            ),
            Self::Verify(spec) => spec.describe(""),
            Self::CheckFiles(spec) => spec.describe(" WITH check_files"),
            Self::Expire(spec) => format!(
                "EXPIRE {} chain(s) IN '{}' {}",
                spec.chains.len(),
                spec.collection,
                spec.rule
            ),
        }
    }
}

impl RestoreSpec {
    fn describe_undo(&self) -> String {
        let Some(undo) = &self.job_options.undo else {
            return String::new();
        };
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
    fn options(&self) -> String {
        // The user of a restore test chooses no options.
        if self.job_options.scratch.is_some() {
            return String::new();
        }
        let given = self.options.given().into_iter().map(str::to_owned);
        let given: Vec<String> = given.chain(self.job_options.given()).collect();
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
            "VERIFY {} layer(s) FROM '{}' IN '{}'{options}",
            self.layers.len(),
            full.unwrap_or_default(),
            self.collection
        )
    }
}
