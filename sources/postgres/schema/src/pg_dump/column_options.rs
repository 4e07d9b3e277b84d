//! Removes the column options that a server keeps for itself from the definition of a table.
//!
//! PostgreSQL 15.20 gives each column the option `pg_attver`. The pg_dump of that release hides the
//! option, but any other pg_dump prints it. The value differs between two equal tables, and other
//! servers reject the statement.

/// The prefix that PostgreSQL reserves for its own names.
const RESERVED: &str = "pg_";

/// Returns the definition without those options. A statement that sets no other is left out.
pub(super) fn remove_reserved(definition: &str) -> String {
    let mut kept = String::with_capacity(definition.len());
    for line in definition.split_inclusive('\n') {
        let Some((start, list)) = split_statement(line) else {
            kept += line;
            continue;
        };
        let options: Vec<&str> = list
            .split(", ")
            .filter(|option| !option.starts_with(RESERVED))
            .collect();
        if !options.is_empty() {
            kept += &format!("{start} SET ({});\n", options.join(", "));
        }
    }
    kept
}

/// Splits a line that sets the options of a column into its start and the list of options.
fn split_statement(line: &str) -> Option<(&str, &str)> {
    let (start, list) = line.strip_suffix(");\n")?.rsplit_once(" SET (")?;
    let is_of_column = start.starts_with("ALTER ") && start.contains("\" ALTER COLUMN \"");
    is_of_column.then_some((start, list))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_options_of_the_server_are_removed() {
        let table = "CREATE TABLE \"s\".\"t\" (\n    \"a\" integer\n);\n";
        let set = |clause: &str| match clause {
            "" => table.to_owned(),
            _ => format!("{table}ALTER TABLE ONLY \"s\".\"t\" ALTER COLUMN \"a\" SET {clause};\n"),
        };
        for (dumped, expected) in [
            ("", ""),
            ("(pg_attver=22158952)", ""),
            ("(pg_attver=1, n_distinct=3)", "(n_distinct=3)"),
            ("(n_distinct=3, pg_attver=1)", "(n_distinct=3)"),
            (
                "(n_distinct=3, n_distinct_inherited=-1)",
                "(n_distinct=3, n_distinct_inherited=-1)",
            ),
            ("STATISTICS 5", "STATISTICS 5"),
        ] {
            assert_eq!(remove_reserved(&set(dumped)), set(expected), "{dumped}");
        }
    }
}
