//! Adapts privileges to the target's roles and version.

use holdfast_postgres_schema::definition::rights::{
    names_after, roles_of_rights, split_statements,
};
use holdfast_postgres_schema::{Archive, Kind};
use std::collections::BTreeSet;

/// Keeps only the archive's privileges for existing roles and for `PUBLIC`, or none if `grants` is
/// off. Returns the missing roles whose privileges were removed.
pub fn limit_rights(
    archive: &mut Archive,
    grants: bool,
    exists: impl Fn(&str) -> bool,
) -> BTreeSet<String> {
    let mut missing = BTreeSet::new();
    archive.entries.retain_mut(|entry| {
        if entry.kind() != Kind::Rights {
            return true;
        }
        if !grants {
            return false;
        }
        let (kept, absent) = of_known_roles(&entry.definition, &exists);
        if !absent.is_empty() {
            entry.definition = kept;
            missing.extend(absent);
        }
        !entry.definition.trim().is_empty()
    });
    missing
}

/// Returns the statements that name only existing roles, and the names of the missing roles. Grants
/// made as another role lie between `SET` and `RESET SESSION AUTHORIZATION`, and are removed
/// together if that role is missing.
fn of_known_roles(definition: &str, exists: impl Fn(&str) -> bool) -> (String, BTreeSet<String>) {
    let mut kept = String::new();
    let mut missing = BTreeSet::new();
    let mut is_of_missing = false;
    for statement in split_statements(definition) {
        let mut absent = roles_of_rights(statement);
        absent.retain(|role| !exists(role));
        let words = statement.trim_start();
        if words.starts_with("SET SESSION AUTHORIZATION") {
            is_of_missing = !absent.is_empty();
        }
        if absent.is_empty() && !is_of_missing {
            kept += statement;
        }
        missing.extend(absent);
        if words.starts_with("RESET SESSION AUTHORIZATION") {
            is_of_missing = false;
        }
    }
    (kept, missing)
}

/// The first major version with the table privilege `MAINTAIN`.
const MAINTAIN_SINCE: u32 = 17;

/// All table privileges before that version.
const RIGHTS_ON_TABLES: &str = "SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER";

/// Preserves privileges when restoring to a major version in which `ALL` includes more. Before
/// `MAINTAIN` existed, only the owner could perform its operations, regardless of the owner's other
/// privileges.
pub(crate) fn keep_rights(archive: &mut Archive, from: u32, to: u32) {
    if from >= MAINTAIN_SINCE || to < MAINTAIN_SINCE {
        return;
    }
    for entry in &mut archive.entries {
        if entry.kind() == Kind::Rights {
            let owner = entry.owner.as_deref();
            let all = split_statements(&entry.definition).into_iter();
            entry.definition = all.map(|statement| as_before(statement, owner)).collect();
        }
    }
}

/// Rewrites a statement that grants or revokes all table privileges, so that it keeps its meaning
/// from before `MAINTAIN`.
fn as_before(statement: &str, owner: Option<&str>) -> String {
    let grantees = names_after(statement, &["TO", "FROM"], &[]);
    let is_owners = owner.is_some_and(|owner| grantees == [owner]);
    for tables in ["ON TABLE ", "ON TABLES "] {
        let grant = format!("GRANT ALL {tables}");
        let revoke = format!("REVOKE ALL {tables}");
        if !is_owners && let Some((before, after)) = statement.split_once(&grant) {
            return format!("{before}GRANT {RIGHTS_ON_TABLES} {tables}{after}");
        }
        if is_owners
            && let Some((before, after)) = statement.split_once(&revoke)
            && let Some((table, role)) = after.rsplit_once("FROM ")
        {
            return format!("{statement}{before}GRANT MAINTAIN {tables}{table}TO {role}");
        }
    }
    statement.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_rights_stay_those_that_they_were() {
        let of = |statement: &str| as_before(statement, Some("o"));
        assert_eq!(
            of("\nGRANT ALL ON TABLE \"s\".\"t\" TO \"r\" WITH GRANT OPTION;"),
            "\nGRANT SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER ON TABLE \"s\".\"t\" TO \"r\" WITH GRANT OPTION;"
        );
        assert_eq!(
            of("\nREVOKE ALL ON TABLE \"s\".\"t\" FROM \"o\";"),
            "\nREVOKE ALL ON TABLE \"s\".\"t\" FROM \"o\";\nGRANT MAINTAIN ON TABLE \"s\".\"t\" TO \"o\";"
        );
        let defaults = "ALTER DEFAULT PRIVILEGES FOR ROLE \"o\" GRANT ALL ON TABLES TO \"r\";";
        assert!(of(defaults).contains("TRIGGER ON TABLES TO \"r\";"));
        for same in [
            "GRANT ALL ON TABLE \"s\".\"t\" TO \"o\";",
            "GRANT ALL ON SEQUENCE \"s\".\"t\" TO \"r\";",
            "REVOKE ALL ON TABLE \"s\".\"t\" FROM PUBLIC;",
        ] {
            assert_eq!(of(same), same);
        }
    }

    #[test]
    fn only_statements_of_roles_that_exist_are_left() {
        let definition = "REVOKE ALL ON TABLE \"s\".\"a;b\" FROM PUBLIC;\nGRANT SELECT ON TABLE \"s\".\"a;b\" TO \"here\";\n\
             GRANT SELECT ON TABLE \"s\".\"a;b\" TO \"go\"\";ne\";\nSET SESSION AUTHORIZATION \"lost\";\nGRANT SELECT ON TABLE \"s\".\"a;b\" TO \"here\";\n\
             RESET SESSION AUTHORIZATION;\nSET SESSION AUTHORIZATION \"here\";\nGRANT INSERT ON TABLE \"s\".\"a;b\" TO \"too\";\nRESET SESSION AUTHORIZATION;\n";
        let (kept, missing) = of_known_roles(definition, |role| ["here", "too"].contains(&role));
        assert_eq!(
            kept,
            "REVOKE ALL ON TABLE \"s\".\"a;b\" FROM PUBLIC;\nGRANT SELECT ON TABLE \"s\".\"a;b\" TO \"here\";\
             \nSET SESSION AUTHORIZATION \"here\";\nGRANT INSERT ON TABLE \"s\".\"a;b\" TO \"too\";\nRESET SESSION AUTHORIZATION;\n"
        );
        let missing: Vec<&str> = missing.iter().map(String::as_str).collect();
        assert_eq!(missing, ["go\";ne", "lost"]);
        let (kept, missing) = of_known_roles(definition, |_| true);
        assert_eq!((kept.as_str(), missing.len()), (definition, 0));
    }
}
