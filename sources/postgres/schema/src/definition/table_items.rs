//! Splits the `CREATE TABLE` that pg_dump wrote into its columns and constraints.

use holdfast_postgres_server::sql_tokens::{split_tokens, unquote};

/// The words that end a column's type, or its default.
const CLAUSES: [&str; 5] = ["COLLATE", "CONSTRAINT", "DEFAULT", "GENERATED", "NOT"];

/// A column, as pg_dump defines it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DumpedColumn {
    pub name: String,
    /// The column's type, followed by the collation if the column has its own.
    pub type_name: String,
    pub default: Option<String>,
    /// The whole clause, from `GENERATED` on.
    pub generation: Option<String>,
    pub not_null: bool,
}

/// A constraint that pg_dump defines with its table, such as a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DumpedConstraint {
    pub name: String,
    /// From `CONSTRAINT` on.
    pub definition: String,
}

impl DumpedConstraint {
    /// Whether it allows a column only the values of a list, as `state IN ('new', 'paid')` does.
    pub fn lists_values_of(&self, quoted_column: &str) -> bool {
        let has = |cast| {
            self.definition
                .contains(&format!("{quoted_column}{cast} = ANY ("))
        };
        (has("") || has(")::\"text\""))
            && !self.definition.contains(" OR ")
            && !self.definition.contains("NOT (")
    }
}

/// The parts of a table's definition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableItems {
    pub columns: Vec<DumpedColumn>,
    pub constraints: Vec<DumpedConstraint>,
    /// The text after the columns and constraints, such as storage options and further statements.
    pub rest: String,
}

impl TableItems {
    pub fn parse(definition: &str) -> Self {
        let mut items = Self::default();
        let mut tokens = split_tokens(definition).skip_while(|token| *token != "(");
        let mut item = String::new();
        let mut depth = 0;
        for token in tokens.by_ref().skip(1) {
            match token {
                "(" | "[" => depth += 1,
                ")" | "," if depth == 0 => {
                    items.add(std::mem::take(&mut item).trim());
                    if token == ")" {
                        break;
                    }
                    continue;
                }
                ")" | "]" => depth -= 1,
                _ => {}
            }
            item.push_str(token);
        }
        items.rest = tokens.collect();
        items
    }

    pub fn column(&self, name: &str) -> Option<&DumpedColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    fn add(&mut self, item: &str) {
        if let Some(named) = item.strip_prefix("CONSTRAINT ") {
            self.constraints
                .extend(unquote(named).map(|name| DumpedConstraint {
                    name,
                    definition: item.to_owned(),
                }));
        } else if let Some(name) = unquote(item) {
            self.columns.push(parse_column(name, item));
        }
    }
}

fn parse_column(name: String, item: &str) -> DumpedColumn {
    let mut clauses = vec![String::new()];
    let mut depth = 0;
    for token in split_tokens(item).skip(1) {
        match token {
            "(" => depth += 1,
            ")" => depth -= 1,
            _ if depth == 0 && CLAUSES.contains(&token) => clauses.push(String::new()),
            _ => {}
        }
        if let Some(clause) = clauses.last_mut() {
            clause.push_str(token);
        }
    }
    let find = |start: &str| {
        let mut later = clauses.iter().skip(1).map(|clause| clause.trim());
        later.find(|clause| clause.starts_with(start))
    };
    let type_name = clauses[0].trim();
    DumpedColumn {
        name,
        type_name: match find("COLLATE ") {
            Some(collation) => format!("{type_name} {collation}"),
            None => type_name.to_owned(),
        },
        default: find("DEFAULT ").map(|clause| clause["DEFAULT ".len()..].to_owned()),
        generation: find("GENERATED ").map(str::to_owned),
        not_null: find("NOT NULL").is_some(),
    }
}

/// Whether some SQL of pg_dump has a name.
pub fn has_name(sql: &str, name: &str) -> bool {
    let mut quoted = split_tokens(sql).filter(|token| token.starts_with('"'));
    quoted.any(|token| unquote(token).is_some_and(|own| own == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFINITION: &str = r#"CREATE TABLE "public"."a(b" (
    "id" bigint NOT NULL,
    "price" numeric(10,2) DEFAULT 0 NOT NULL,
    "tags" "text"[] DEFAULT ARRAY['a'::"text", 'NOT NULL'::"text"] COLLATE "pg_catalog"."C",
    "twice" numeric GENERATED ALWAYS AS (("price" * (2)::numeric)) STORED,
    CONSTRAINT "positive" CHECK ((("price" IS NOT NULL) AND ("price" > (0)::numeric)))
)
WITH ("fillfactor"='70');
"#;

    #[test]
    fn columns_and_constraints_are_told_apart() {
        let items = TableItems::parse(DEFINITION);
        assert_eq!(items.columns.len(), 4);
        let price = items.column("price").expect("a column");
        assert_eq!(price.type_name, "numeric(10,2)");
        assert_eq!(price.default.as_deref(), Some("0"));
        assert!(price.not_null);
        let tags = items.column("tags").expect("a column");
        assert_eq!(tags.type_name, r#""text"[] COLLATE "pg_catalog"."C""#);
        let default = r#"ARRAY['a'::"text", 'NOT NULL'::"text"]"#;
        assert_eq!(tags.default.as_deref(), Some(default));
        assert!(!tags.not_null);
        assert!(items.columns[3].generation.is_some());
        assert_eq!(items.constraints[0].name, "positive");
        assert!(has_name(&items.constraints[0].definition, "price"));
        assert!(!has_name(&items.constraints[0].definition, "id"));
        assert_eq!(items.rest.trim(), r#"WITH ("fillfactor"='70');"#);
    }
}
