//! Reads the statements about privileges, and the roles that definitions name.

use holdfast_postgres_server::sql_tokens::{Token, Tokens, split_tokens};

use crate::{Entry, Kind};

impl Entry {
    /// Returns the roles that the definition names: grantees, and the roles of a policy or user mapping.
    #[must_use]
    pub fn list_roles(&self) -> Vec<String> {
        let (before, stop): (&[&str], &[&str]) = match (self.kind(), self.label.as_str()) {
            (Kind::Rights, _) => return roles_of_rights(&self.definition),
            (_, "POLICY") => (&["TO"], &["USING", "CHECK"]),
            (_, "USER MAPPING") => (&["FOR"], &["SERVER"]),
            _ => return Vec::new(),
        };
        names_after(&self.definition, before, stop)
    }
}

/// Splits SQL into statements with their semicolons, plus any text after the last one.
#[must_use]
pub fn split_statements(sql: &str) -> Vec<&str> {
    let mut statements = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for token in split_tokens(sql) {
        end += token.len();
        if token == ";" || end == sql.len() {
            statements.push(&sql[start..end]);
            start = end;
        }
    }
    statements
}

/// Returns the roles that privilege statements name.
#[must_use]
pub fn roles_of_rights(statements: &str) -> Vec<String> {
    names_after(statements, &["TO", "FROM", "ROLE", "AUTHORIZATION"], &[])
}

/// Returns the quoted names that follow a word in `before`, up to the first word in `stop`.
#[must_use]
pub fn names_after(text: &str, before: &[&str], stop: &[&str]) -> Vec<String> {
    let mut roles = Vec::new();
    let mut names_follow = false;
    for token in Tokens(text) {
        match token {
            Token::Word(word) if stop.contains(&word) => break,
            Token::Word(word) => names_follow = before.contains(&word),
            // This means all roles, quoted or not, because no role can have this name.
            Token::Name(name) if names_follow && name == "public" => {}
            Token::Name(name) if names_follow => roles.push(name),
            Token::Name(_) => {}
            // A comma continues a list of roles.
            Token::Sign(',') => {}
            Token::Sign(_) => names_follow = false,
        }
    }
    roles.sort();
    roles.dedup();
    roles
}

#[cfg(test)]
mod tests {
    use crate::definition::make_entry;

    fn roles_of(label: &str, definition: &str) -> Vec<String> {
        make_entry(label, definition).list_roles()
    }

    #[test]
    fn roles_are_found_wherever_a_definition_names_them() {
        assert_eq!(
            roles_of(
                "ACL",
                "REVOKE ALL ON TABLE \"from\".\"t\" FROM PUBLIC;\nGRANT SELECT(\"to\") ON TABLE \"s\".\"a TO b\" TO \"hf \"\"Odd\" WITH GRANT OPTION;\n\
                 SET SESSION AUTHORIZATION \"x;y\";\n"
            ),
            ["hf \"Odd", "x;y"]
        );
        assert_eq!(
            roles_of(
                "POLICY",
                "CREATE POLICY \"p\" ON \"s\".\"t\" FOR SELECT TO \"a\", \"b\" USING (EXISTS (SELECT FROM \"u\" WHERE x TO \"c\"));"
            ),
            ["a", "b"]
        );
        assert_eq!(
            roles_of(
                "DEFAULT ACL",
                "ALTER DEFAULT PRIVILEGES FOR ROLE \"o\" IN SCHEMA \"app\" GRANT SELECT ON TABLES  TO \"r\";"
            ),
            ["o", "r"]
        );
        assert_eq!(
            roles_of(
                "USER MAPPING",
                "CREATE USER MAPPING FOR \"o\" SERVER \"elsewhere\" OPTIONS (\"user\" 'FOR');"
            ),
            ["o"]
        );
        let everybody = "CREATE USER MAPPING FOR \"public\" SERVER \"elsewhere\";";
        assert!(roles_of("USER MAPPING", everybody).is_empty());
        assert!(roles_of("TABLE", "CREATE TABLE \"x\" (\"a\" TO \"b\");").is_empty());
    }
}
