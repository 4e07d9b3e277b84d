//! Records of findings: scripts in files, with a comment that says what they showed.
//!
//! Those in `tests/hunt/open/` show a fault that is not mended yet. Those in `tests/hunt/closed/` must
//! show nothing, and the gate plays them.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::Result;
use crate::finding::Finding;
use crate::script::{Script, Statement};

pub(crate) const OPEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/open");

pub(crate) const CLOSED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/closed");

pub(crate) const EXTENSION: &str = "hunt";

const SYMPTOM: &str = "# symptom: ";

/// Statements that every group has.
const USUAL: [&str; 3] = ["CREATE SCHEMA", "CREATE TABLE", "CREATE EXTENSION"];

#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) path: PathBuf,
    /// It is missing in a script that someone wrote.
    pub(crate) symptom: Option<String>,
    pub(crate) script: Script,
}

impl Record {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let in_file = |error: String| format!("{}: {error}", path.display());
        let text = std::fs::read_to_string(path).map_err(|error| in_file(error.to_string()))?;
        let symptom = text.lines().find_map(|line| line.strip_prefix(SYMPTOM));
        Ok(Self {
            path: path.to_owned(),
            symptom: symptom.map(|text| text.trim().to_owned()),
            script: text.parse().map_err(in_file)?,
        })
    }

    /// Reads a file, or the records in a directory. Git keeps no empty directory, so the project's
    /// may be missing.
    pub(crate) fn read_all(path: &Path) -> Result<Vec<Self>> {
        if !path.exists() && [OPEN, CLOSED].map(Path::new).contains(&path) {
            return Ok(Vec::new());
        }
        if !path.is_dir() {
            return Ok(vec![Self::read(path)?]);
        }
        let paths = std::fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
        let paths: BTreeSet<PathBuf> = paths.collect::<Result<_>>()?;
        let scripts = paths.iter().filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == EXTENSION)
        });
        scripts.map(|path| Self::read(path)).collect()
    }

    /// Writes a record to a new file in a directory: `NAME.hunt`, or else `NAME.2.hunt` and so on.
    pub(crate) fn create(
        directory: &Path,
        name: &str,
        script: Script,
        finding: &Finding,
    ) -> Result<Self> {
        std::fs::create_dir_all(directory)?;
        let mut path = directory.join(format!("{name}.{EXTENSION}"));
        for number in 2.. {
            match std::fs::File::create_new(&path) {
                Ok(_) => break,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    path = directory.join(format!("{name}.{number}.{EXTENSION}"));
                }
                Err(error) => return Err(format!("{}: {error}", path.display()).into()),
            }
        }
        Self::write(path, script, finding)
    }

    /// Writes a record over a file.
    pub(crate) fn write(path: PathBuf, script: Script, finding: &Finding) -> Result<Self> {
        std::fs::write(
            &path,
            format!("{SYMPTOM}{}\n# {finding}\n{script}", finding.symptom),
        )?;
        Ok(Self {
            path,
            symptom: Some(finding.symptom.clone()),
            script,
        })
    }

    pub(crate) fn name(&self) -> String {
        self.path
            .file_stem()
            .unwrap_or(self.path.as_os_str())
            .to_string_lossy()
            .into_owned()
    }

    /// Whether a finding probably has this record's cause: it has the symptom, and its group has
    /// all the ingredients.
    pub(crate) fn explains(&self, finding: &Finding, script: &Script) -> bool {
        if self.symptom.as_ref() != Some(&finding.symptom) {
            return false;
        }
        let own = finding
            .group
            .map(|group| script.keep_groups(&[group].into()));
        let own = own.as_ref().unwrap_or(script);
        // Without unusual DDL, the cause of a wrong result is probably in a value.
        let is_usual = |statement: &Statement| {
            !statement.is_ddl() || USUAL.iter().any(|usual| statement.sql.starts_with(usual))
        };
        let is_of_values = finding.is_silent() && self.script.statements().all(is_usual);
        list_keywords(&self.script).is_subset(&list_keywords(own))
            && (!is_of_values || list_casts(&self.script).is_subset(&list_casts(own)))
    }
}

/// Returns the words in upper case of a script's DDL.
fn list_keywords(script: &Script) -> BTreeSet<&str> {
    let words = script
        .statements()
        .filter(|statement| statement.is_ddl())
        .flat_map(|statement| statement.sql.split(' '));
    words
        .filter(|word| {
            word.len() > 1 && word.chars().all(|character| character.is_ascii_uppercase())
        })
        .collect()
}

/// Returns the first word of each built-in type that a script casts a value to.
fn list_casts(script: &Script) -> BTreeSet<&str> {
    let casts = script
        .statements()
        .flat_map(|statement| statement.sql.split("::").skip(1));
    let words = casts.filter_map(|cast| {
        cast.split(|character: char| !character.is_ascii_lowercase())
            .next()
    });
    words.filter(|word| word.len() > 1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingKind;

    #[test]
    fn a_record_explains_only_a_group_with_its_symptom_and_its_ingredients() {
        let directory = tempfile::tempdir().expect("a directory");
        let find = |message: &str| Finding::new(FindingKind::Difference, message);
        let script = "CREATE TABLE g1_a.t ()\nTRUNCATE g1_a.t"
            .parse()
            .expect("a script");
        let path = Record::create(directory.path(), "a", script, &find("other rows: g1_a.t"));
        let record = Record::read(&path.expect("a file").path).expect("a record");
        let script = "CREATE TABLE g2_a.t ()\nTRUNCATE ONLY g2_a.t\nVACUUM g3_a.t"
            .parse()
            .expect("a script");
        assert!(record.explains(&find("other rows: g2_a.t"), &script));
        assert!(!record.explains(&find("other rows: g3_a.t"), &script));
        assert!(!record.explains(&find("another definition: g2_a.t"), &script));
    }

    #[test]
    fn a_new_record_replaces_no_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let finding = Finding::new(FindingKind::Harm, "harm");
        let create = || Record::create(directory.path(), "a", Script::default(), &finding);
        assert_eq!(
            [create(), create()].map(|record| record.expect("a file").name()),
            ["a", "a.2"]
        );
    }

    #[test]
    fn the_projects_records_can_be_read() {
        for record in Record::read_all(Path::new(OPEN)).expect("open records") {
            assert!(record.symptom.is_some(), "{}", record.name());
        }
        Record::read_all(Path::new(CLOSED)).expect("closed records");
    }
}
