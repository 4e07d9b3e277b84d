//! Finds the tables that an undo's problems name. Only those may keep wrong rows.

use std::collections::BTreeSet;

use super::accepted::BEYOND_ROWS;
use crate::Result;
use crate::group::Group;
use crate::session::Session;

/// Each table, with each name that stands for it: its own, and those of its partitions and their parents.
const NAMES: &str = "
    SELECT c.oid::regclass, nspname || '.' || kin.relname FROM pg_class c,
        LATERAL (SELECT c.oid UNION SELECT relid FROM pg_partition_ancestors(c.oid)
            UNION SELECT relid FROM pg_partition_tree(c.oid)) family
        JOIN pg_class kin USING (oid) JOIN pg_namespace n ON n.oid = kin.relnamespace
    WHERE c.relkind IN ('r', 'p') AND nspname ~ '^g[0-9]+_'";

/// Ends a message that Holdfast has shortened.
const CUT: &str = "… [cut:";

/// Returns the named tables as SQL writes them. A problem stands for a whole group if it is cut, or if its
/// name for the table is not the present one.
pub(super) fn find_named_tables(
    session: &Session,
    problems: &[String],
) -> Result<BTreeSet<String>> {
    let names: Vec<[String; 2]> = session.rows(NAMES)?;
    let mut tables = BTreeSet::new();
    for problem in problems {
        if BEYOND_ROWS.iter().any(|text| problem.contains(text)) {
            continue;
        }
        for group in Group::all_named_in(problem) {
            let (named, others): (Vec<_>, Vec<_>) = names
                .iter()
                .filter(|[table, _]| Group::named_in(table) == Some(group))
                .partition(|[_, name]| has_name(problem, name));
            if named.is_empty() || problem.contains(CUT) {
                tables.extend(others.iter().map(|[table, _]| table.clone()));
            }
            tables.extend(named.iter().map(|[table, _]| table.clone()));
        }
    }
    Ok(tables)
}

/// Whether a text has a whole name, with or without quotes.
fn has_name(text: &str, name: &str) -> bool {
    let (text, name) = (text.replace('"', ""), name.replace('"', ""));
    let continues_name = |next: char| next.is_alphanumeric() || next == '_';
    text.match_indices(&name)
        .any(|(start, _)| !text[start + name.len()..].starts_with(continues_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_names_only_the_table_with_the_whole_name() {
        let problem = r#""g1_A b".orders_2 is not undone: its key has changed"#;
        assert!(has_name(problem, "g1_A b.orders_2"));
        assert!(!has_name(problem, "g1_A b.orders"));
    }
}
