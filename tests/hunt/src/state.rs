//! Reads what a database contains, and finds the differences between two.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::Result;
use crate::group::Group;
use crate::session::Session;

/// The relations of all groups, each with the name that its rows count for. That is the parent of a
/// hash partition, because a value's hash may be another one on another server.
const RELATIONS: &str = "
    SELECT relkind, c.oid::regclass, relispopulated, coalesce((SELECT inhparent FROM pg_inherits
        JOIN pg_partitioned_table ON partrelid = inhparent WHERE inhrelid = c.oid AND partstrat = 'h'), c.oid)::regclass
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'm', 'S') AND nspname ~ '^g[0-9]+_'";

/// The condition that `c` is no view of a hash partition.
pub(crate) const IS_NO_VIEW_OF_A_HASH: &str = "NOT EXISTS (
    SELECT FROM pg_rewrite r JOIN pg_depend ON classid = r.tableoid AND objid = r.oid
        JOIN pg_inherits ON inhrelid = refobjid JOIN pg_partitioned_table ON partrelid = inhparent
    WHERE ev_class = c.oid AND ev_type = '1' AND partstrat = 'h')";

/// Begins the line that stands for the rows of a table whose values cannot be printed.
pub(crate) const UNREADABLE: &str = "unreadable: ";

const LARGE_OBJECTS: &str =
    "SELECT format('%s %s %s %s %s', oid, lomowner::regrole, md5(lo_get(oid)),
        ARRAY(SELECT unnest(coalesce(lomacl, acldefault('L', lomowner)))::text ORDER BY 1),
        obj_description(oid, 'pg_largeobject'))
    FROM pg_largeobject_metadata";

const SETTINGS: &str = "
    SELECT format('%s: %s', setrole::regrole, unnest(setconfig)) FROM pg_db_role_setting
        JOIN pg_database d ON d.oid = setdatabase WHERE datname = current_database()
    UNION ALL SELECT format('%s %s %s', pg_encoding_to_char(encoding), datcollate, datctype)
        FROM pg_database WHERE datname = current_database()
    UNION ALL SELECT format('%s %s', key, value) FROM pg_database d, jsonb_each_text(to_jsonb(d))
        WHERE key IN ('datlocprovider', 'daticulocale', 'datlocale', 'datconnlimit') AND datname = current_database()
    UNION ALL SELECT format('comment: %s', shobj_description(oid, 'pg_database'))
        FROM pg_database WHERE datname = current_database()
    UNION ALL SELECT format('%s owns it; %s', datdba::regrole, unnest(coalesce(datacl, acldefault('d', datdba))))
        FROM pg_database WHERE datname = current_database()";

/// A role that exists on the target and lacks one of these gets it for the restored database.
const ROLE_SETTINGS: &str = "
    SELECT format('%s: %s', setrole::regrole, unnest(setconfig)) FROM pg_db_role_setting WHERE setdatabase = 0";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Rows,
    PartitionedTable,
    ViewRows,
    Sequence,
    Definition,
    LargeObjects,
    Settings,
    /// The result of a query.
    Answer,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectName {
    pub(crate) part: Part,
    pub(crate) name: String,
}

impl ObjectName {
    pub(crate) fn group(&self) -> Option<Group> {
        Group::named_in(&self.name)
    }
}

/// The sorted lines of each object: its rows, or its definition. Beside them, the roles' own settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct State(
    pub(crate) BTreeMap<ObjectName, Vec<String>>,
    pub(crate) Vec<String>,
);

/// Returns an expression for the text of a value in ASCII. A long one is cut, and ends with a digest.
pub(crate) fn print_value(value: &str) -> String {
    let bytes = format!("pg_catalog.convert_to({value}::text, pg_catalog.getdatabaseencoding())");
    format!(
        "(SELECT encode(substr(b, 1, 150), 'escape') || CASE WHEN length(b) > 150 THEN '...' || md5(b) ELSE '' END \
         FROM (SELECT {bytes} AS b OFFSET 0) bytes)"
    )
}

impl State {
    /// Reads all but the definitions.
    pub(crate) fn read(session: &Session) -> Result<Self> {
        let mut state = Self::default();
        let row = print_value("ROW(whole.*)");
        let relations = format!("{RELATIONS} AND {IS_NO_VIEW_OF_A_HASH}");
        for [kind, name, is_filled, owner] in session.rows(&relations)? {
            let (part, sql) = match kind.as_str() {
                "S" => (
                    Part::Sequence,
                    format!("SELECT ROW(last_value, is_called) FROM {name}"),
                ),
                "p" => (Part::PartitionedTable, "SELECT 'it exists'".to_owned()),
                "m" if is_filled == "f" => (Part::ViewRows, "SELECT 'not filled'".to_owned()),
                "m" => (Part::ViewRows, format!("SELECT {row} FROM {name} whole")),
                _ => (Part::Rows, format!("SELECT {row} FROM ONLY {name} whole")),
            };
            let lines = match session.column(&sql) {
                // A virtual column may fail for a row.
                Err(error) if error.is_about_rows() => {
                    let count = session.column(&format!("SELECT count(*) FROM ONLY {name}"))?;
                    // The rest names a value of the first such row, and the order of rows varies.
                    let cause = error.message.split(':').next().unwrap_or_default();
                    [count, vec![format!("{UNREADABLE}{cause}")]].concat()
                }
                other => other.map_err(|error| format!("cannot read {name}: {error}"))?,
            };
            state.insert(part, &owner, lines);
        }
        state.insert(
            Part::LargeObjects,
            "the database",
            session.column(LARGE_OBJECTS)?,
        );
        state.insert(Part::Settings, "the database", session.column(SETTINGS)?);
        state.1 = session.column(ROLE_SETTINGS)?;
        Ok(state)
    }

    pub(crate) fn insert(&mut self, part: Part, name: &str, lines: Vec<String>) {
        let name = name.to_owned();
        let all = self.0.entry(ObjectName { part, name }).or_default();
        all.extend(lines);
        all.sort();
    }

    /// Adds the definitions in a script of `pg_dump`, each under its heading.
    pub(crate) fn add_definitions(&mut self, script: &str) {
        // These settings stand before the entries that they apply to, and only if they change.
        let mut access_method = "";
        for (place, entry) in script.split("\n-- Name: ").enumerate() {
            let is_frame = |line: &str| {
                ["", "--", "-- PostgreSQL database dump complete"].contains(&line)
                    || line.starts_with("\\unrestrict")
            };
            let mut lines = entry.lines().filter(|line| !is_frame(line));
            let heading = lines.next().unwrap_or("");
            let mut definition = Vec::new();
            if heading.contains("; Type: TABLE;") && !entry.contains("\nPARTITION BY ") {
                definition.push(access_method);
            }
            for line in lines {
                if line.starts_with("SET default_table_access_method") {
                    access_method = line;
                } else if !line.starts_with("SET default_tablespace") {
                    definition.push(line);
                }
            }
            // Only a dump with rows has the entry that refreshes a view.
            if place > 0 && !heading.contains("; Type: MATERIALIZED VIEW DATA;") {
                self.insert(Part::Definition, heading, vec![definition.join(" ")]);
            }
        }
    }

    /// Returns the objects that differ, or that only one state has.
    pub(crate) fn compare(
        &self,
        other: &Self,
        counts: impl Fn(&ObjectName) -> bool,
    ) -> Vec<Difference> {
        let names: BTreeSet<_> = self.0.keys().chain(other.0.keys()).collect();
        let differences = names
            .into_iter()
            .filter(|name| counts(name))
            .filter_map(|name| {
                let expected = self.0.get(name);
                let found = other.0.get(name);
                let is_equal = match (name.part, expected, found) {
                    (Part::Settings, Some(expected), Some(found)) => {
                        subtract(expected, found).is_empty()
                            && subtract(found, expected)
                                .iter()
                                .all(|line| self.1.contains(line))
                    }
                    _ => expected == found,
                };
                (!is_equal).then(|| Difference {
                    object: name.clone(),
                    expected: expected.cloned(),
                    found: found.cloned(),
                })
            });
        differences.collect()
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Difference {
    pub(crate) object: ObjectName,
    expected: Option<Vec<String>>,
    pub(crate) found: Option<Vec<String>>,
}

impl Difference {
    /// Whether each row that differs does so as in `other`. An undo writes only some rows anew.
    pub(crate) fn is_part_of(&self, other: &[String]) -> bool {
        let (Some(expected), Some(found)) = (&self.expected, &self.found) else {
            return false;
        };
        let is_between = |row: &String| {
            let [expected, found, other] = [&expected[..], found, other]
                .map(|rows| rows.iter().filter(|candidate| *candidate == row).count());
            (expected.min(other)..=expected.max(other)).contains(&found)
        };
        expected.len() == found.len()
            && expected.len() == other.len()
            && expected.iter().chain(found).all(is_between)
    }

    /// Whether a constraint differs only by being `NOT VALID`.
    pub(crate) fn is_only_unvalidated(&self) -> bool {
        let (Some(expected), Some(found)) = (&self.expected, &self.found) else {
            return false;
        };
        let validated = found.iter().map(|line| line.replace(" NOT VALID;", ";"));
        expected.iter().cloned().eq(validated)
    }

    /// Says what differs, without names and values.
    pub(crate) fn summarise(&self) -> &'static str {
        match (self.object.part, &self.expected, &self.found) {
            (_, None, _) => "an object too many",
            (_, _, None) => "a missing object",
            (Part::Rows, ..) => "other rows",
            (Part::ViewRows, ..) => "other rows in a materialised view",
            (Part::Sequence, ..) => "another value of a sequence",
            (Part::Definition | Part::PartitionedTable, ..) => "another definition",
            (Part::LargeObjects, ..) => "other large objects",
            (Part::Settings, ..) => "other settings",
            (Part::Answer, ..) => "another answer",
        }
    }
}

/// Returns the lines of `these` that `those` lacks, as often as it lacks them. Both are sorted.
fn subtract<'a>(these: &'a [String], those: &[String]) -> Vec<&'a String> {
    let mut others = those.iter().peekable();
    let is_lacking = |line: &&String| {
        while others.next_if(|other| other < line).is_some() {}
        others.next_if(|other| other == line).is_none()
    };
    these.iter().filter(is_lacking).collect()
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.object.name)?;
        let Some((expected, found)) = self.expected.as_ref().zip(self.found.as_ref()) else {
            return Ok(());
        };
        let sides = [
            ("missing", subtract(expected, found)),
            ("too many", subtract(found, expected)),
        ];
        for (side, lines) in sides {
            if let Some(first) = lines.first() {
                write!(f, "; {} {side}, such as {first}", lines.len())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_rows(rows: &[&str]) -> State {
        let mut state = State::default();
        state.insert(
            Part::Rows,
            "g1_a.t",
            rows.iter().map(|row| (*row).to_owned()).collect(),
        );
        state
    }

    #[test]
    fn rows_are_compared_with_their_copies_and_without_their_order() {
        let expected = with_rows(&["(2)", "(1)", "(1)"]);
        assert!(
            expected
                .compare(&with_rows(&["(1)", "(2)", "(1)"]), |_| true)
                .is_empty()
        );
        let differences = expected.compare(&with_rows(&["(1)", "(2)", "(3)"]), |_| true);
        let text = differences[0].to_string();
        assert_eq!(
            text,
            "g1_a.t; 1 missing, such as (1); 1 too many, such as (3)"
        );
    }

    #[test]
    fn an_access_method_belongs_to_the_tables_that_follow_it() {
        let read = |method: &str| {
            let mut state = State::default();
            state.add_definitions(&format!(
                "--\n-- Name: g1_a; Type: SCHEMA;\n--\nCREATE SCHEMA g1_a;\nSET default_table_access_method = {method};\n\
                 --\n-- Name: t; Type: TABLE; Schema: g2_a\n--\nCREATE TABLE g2_a.t ();\n"
            ));
            state
        };
        let differences = read("heap").compare(&read("other"), |_| true);
        let groups: Vec<_> = differences
            .iter()
            .map(|difference| difference.object.group())
            .collect();
        assert_eq!(groups, [Some(Group(2))]);
    }
}
