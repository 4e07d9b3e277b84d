//! The target of a request: the databases or tables that it covers.

use holdfast_proto::v1;
use holdfast_types::{Fault, TableName, Target};
use std::collections::BTreeSet;

/// The maximum number of databases or tables in a request.
const MAX_NAMES: usize = 10_000;
/// The maximum length of a database or table name, in bytes.
const MAX_NAME_LENGTH: usize = 256;

/// Parses a target, and sorts and deduplicates its names.
pub(crate) fn read_target(wire: Option<v1::Target>) -> Result<Target, Fault> {
    let v1::Target { databases, tables } = wire.unwrap_or_default();
    if databases.len() + tables.len() > MAX_NAMES {
        return Err(Fault::invalid(format!(
            "more than {MAX_NAMES} names in a target"
        )));
    }
    for name in databases.iter().chain(&tables) {
        // A table's own name may have any other character.
        let database = name.split('.').next().unwrap_or_default();
        let is_odd = database.contains(char::is_control) || name.contains('\0');
        if name.is_empty() || name.len() > MAX_NAME_LENGTH || is_odd {
            return Err(Fault::invalid(format!(
                "\"{}\" is not a legal name of a database or table",
                name.escape_debug()
            )));
        }
    }
    match (databases.is_empty(), tables.is_empty()) {
        (true, true) => Ok(Target::Source),
        (false, true) => {
            let names: BTreeSet<String> = databases.into_iter().collect();
            Ok(Target::Databases(names.into_iter().collect()))
        }
        (true, false) => {
            let names: BTreeSet<TableName> = tables
                .iter()
                .map(|name| name.parse())
                .collect::<Result<_, _>>()?;
            Ok(Target::Tables(names.into_iter().collect()))
        }
        (false, false) => Err(Fault::invalid(
            "a target names databases or tables, not both".to_owned(),
        )),
    }
}

/// Converts a target to its API form.
pub(crate) fn wire_target(target: &Target) -> v1::Target {
    let (databases, tables) = match target {
        Target::Source => (Vec::new(), Vec::new()),
        Target::Databases(names) => (names.to_vec(), Vec::new()),
        Target::Tables(names) => (Vec::new(), names.iter().map(ToString::to_string).collect()),
    };
    v1::Target { databases, tables }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wire(databases: &[&str], tables: &[&str]) -> Option<v1::Target> {
        Some(v1::Target {
            databases: databases.iter().map(ToString::to_string).collect(),
            tables: tables.iter().map(ToString::to_string).collect(),
        })
    }

    #[test]
    fn targets_are_sorted_and_checked() {
        assert_eq!(read_target(None), Ok(Target::Source));
        assert_eq!(
            read_target(wire(&["b", "a", "b"], &[])),
            Ok(Target::Databases(vec!["a".into(), "b".into()]))
        );
        let tables = read_target(wire(&[], &["b.t", "a.t"])).expect("legal");
        assert_eq!(tables.to_string(), "TABLE a.t, b.t");
        for (databases, tables, text) in [
            (&["a"][..], &["a.t"][..], "not both"),
            (&[], &["t"], "database.table"),
            (&[""], &[], "not a legal name"),
            (&["a\n"], &[], "not a legal name"),
        ] {
            let fault = read_target(wire(databases, tables)).expect_err(text);
            assert!(fault.message.contains(text), "{fault}");
        }
    }
}
