//! Splits the few pg_dump statements that a restore runs differently. A unique constraint becomes
//! an index and a constraint on it. A foreign key is added without checking rows, then validated.
//! Unrecognised statements run unchanged.

use super::parser::PrefixParser;
use crate::pg_dump::entry::{Entry, Kind};
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::sql_tokens::split_tokens;

/// A primary key or unique constraint, in two steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UniqueConstraint {
    /// The table, qualified and quoted.
    pub(crate) table: String,
    /// Builds the index, in parallel with the table's other indexes.
    pub(crate) index: String,
    /// Turns the index into the constraint, which is instant. Then runs the rest of the definition
    /// (clustering, replica identity).
    pub(crate) constraint: String,
}

/// A foreign key or check, in two steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TwoStepConstraint {
    /// The table, qualified and quoted.
    pub(crate) table: String,
    /// Adds the constraint, enforced only for new rows.
    pub(crate) add: String,
    /// Validates the existing rows.
    pub(crate) validate: String,
}

/// The kinds of entry that have no owner, or share the owner of another object.
const WITHOUT_OWNER: [&str; 28] = [
    "ACCESS METHOD",
    "ACL",
    "CAST",
    "CHECK CONSTRAINT",
    "COMMENT",
    "CONSTRAINT",
    "DATABASE",
    "DATABASE PROPERTIES",
    "DEFAULT",
    "DEFAULT ACL",
    "EXTENSION",
    "FK CONSTRAINT",
    "INDEX",
    "INDEX ATTACH",
    "POLICY",
    "PUBLICATION TABLE",
    "PUBLICATION TABLES IN SCHEMA",
    "ROW SECURITY",
    "RULE",
    "SECURITY LABEL",
    "SEQUENCE OWNED BY",
    "SHELL TYPE",
    "TABLE ATTACH",
    "TEXT SEARCH PARSER",
    "TEXT SEARCH TEMPLATE",
    "TRANSFORM",
    "TRIGGER",
    "USER MAPPING",
];

/// Returns the statement that sets an object's owner, or `None` if it has no owner of its own.
pub fn owner(entry: &Entry) -> Option<String> {
    let owner = entry.owner.as_deref()?;
    if entry.drop.is_empty() {
        return None;
    }
    let object = match entry.label.as_str() {
        "COLLATION"
        | "CONVERSION"
        | "DOMAIN"
        | "FOREIGN TABLE"
        | "MATERIALIZED VIEW"
        | "SEQUENCE"
        | "STATISTICS"
        | "TABLE"
        | "TEXT SEARCH DICTIONARY"
        | "TEXT SEARCH CONFIGURATION"
        | "TYPE"
        | "VIEW"
        | "PROCEDURAL LANGUAGE"
        | "SCHEMA"
        | "EVENT TRIGGER"
        | "FOREIGN DATA WRAPPER"
        | "SERVER"
        | "PUBLICATION"
        | "SUBSCRIPTION" => {
            let schema = entry.schema.as_deref().map(|schema| quote(schema) + ".");
            format!(
                "{} {}{}",
                entry.label,
                schema.unwrap_or_default(),
                quote(&entry.name)
            )
        }
        // These names need argument types, which the `DROP` statement includes.
        "AGGREGATE" | "FUNCTION" | "OPERATOR" | "OPERATOR CLASS" | "OPERATOR FAMILY"
        | "PROCEDURE" => entry
            .drop
            .strip_prefix("DROP ")?
            .trim_end_matches([';', '\n'])
            .to_owned(),
        label if WITHOUT_OWNER.contains(&label) || entry.kind() == Kind::Rows => return None,
        _ => return owner_of_new_kind(entry, owner),
    };
    Some(format!("ALTER {object} OWNER TO {}", quote(owner)))
}

/// Returns the owner statement for a kind of object from a PostgreSQL version newer than this
/// program. Only the server knows whether the kind has an owner, so the statement does nothing if
/// the `ALTER` is unsupported.
fn owner_of_new_kind(entry: &Entry, owner: &str) -> Option<String> {
    let dropped = entry.drop.strip_prefix("DROP ")?;
    let object = dropped.trim_end_matches([';', '\n']);
    let alter = format!("ALTER {object} OWNER TO {}", quote(owner));
    let body = format!(
        "BEGIN EXECUTE {}; EXCEPTION WHEN syntax_error OR wrong_object_type OR feature_not_supported THEN NULL; END",
        literal(&alter)
    );
    Some(format!("DO {}", literal(&body)))
}

/// Returns statements that write a non-superuser owner directly into the catalogs, for objects that
/// `ALTER … OWNER TO` assigns only to superusers. Returns `None` for other objects.
#[must_use]
pub fn write_owner(entry: &Entry) -> Option<String> {
    let (catalog, prefix) = match entry.label.as_str() {
        "EVENT TRIGGER" => ("pg_event_trigger", "evt"),
        "FOREIGN DATA WRAPPER" => ("pg_foreign_data_wrapper", "fdw"),
        "PUBLICATION" => ("pg_publication", "pub"),
        _ => return None,
    };
    let name = literal(&entry.name);
    let owner = literal(entry.owner.as_deref()?);
    let role = format!("(SELECT oid FROM pg_catalog.pg_roles WHERE rolname = {owner})");
    let class = format!("'pg_catalog.{catalog}'::pg_catalog.regclass");
    let object = format!("(SELECT oid FROM pg_catalog.{catalog} WHERE {prefix}name = {name})");
    let database =
        "(SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())";
    Some(format!(
        "UPDATE pg_catalog.{catalog} SET {prefix}owner = {role} WHERE {prefix}name = {name};\n\
         DELETE FROM pg_catalog.pg_shdepend WHERE dbid = {database} AND classid = {class} AND objid = {object} AND deptype = 'o';\n\
         INSERT INTO pg_catalog.pg_shdepend (dbid, classid, objid, objsubid, refclassid, refobjid, deptype) \
         VALUES ({database}, {class}, {object}, 0, 'pg_catalog.pg_authid'::pg_catalog.regclass, {role}, 'o');"
    ))
}

/// A unique index created in two steps: built without checking the rows, then marked unique.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UniqueIndex {
    /// The table, qualified and quoted.
    pub table: String,
    /// The index, qualified and quoted.
    pub index: String,
    /// Creates the index without `UNIQUE`.
    pub create: String,
    /// The statements that follow.
    pub rest: String,
}

/// Splits a step that creates a unique index, either alone or for a constraint.
pub fn unique_index(sql: &str) -> Option<UniqueIndex> {
    let mut settings = String::new();
    let mut body = sql.trim_start();
    while body.starts_with("SET LOCAL ") {
        let (line, rest) = body.split_once('\n')?;
        settings += &format!("{line}\n");
        body = rest.trim_start();
    }
    let (definition, rest) = match unique_constraint(body) {
        Some(split) => (format!("{};", split.index), split.constraint),
        None => (body.to_owned(), String::new()),
    };
    let mut scan = PrefixParser::new(&definition);
    if !scan.words("CREATE UNIQUE INDEX") {
        return None;
    }
    let plain = scan.rest;
    let name = scan.identifier()?;
    if !scan.words("ON") {
        return None;
    }
    scan.words("ONLY");
    let schema = scan.identifier()?;
    scan.rest = scan.rest.strip_prefix('.')?;
    let table = format!("{schema}.{}", scan.identifier()?);
    let end = statement_end(plain)?;
    let (plain, after) = plain.split_at_checked(end)?;
    Some(UniqueIndex {
        index: format!("{schema}.{name}"),
        create: format!("{settings}CREATE INDEX{plain}"),
        rest: format!("{after}\n{rest}").trim().to_owned(),
        table,
    })
}

/// Returns the offset just past the first statement's semicolon.
fn statement_end(text: &str) -> Option<usize> {
    let mut end = 0;
    split_tokens(text).find_map(|token| {
        end += token.len();
        (token == ";").then_some(end)
    })
}

/// Splits a unique constraint into index and constraint.
pub(crate) fn unique_constraint(definition: &str) -> Option<UniqueConstraint> {
    let mut scan = PrefixParser::new(definition);
    let (table, name) = scan.add_constraint()?;
    let primary = scan.words("PRIMARY KEY");
    if !primary && !scan.words("UNIQUE") {
        return None;
    }
    let nulls = if scan.words("NULLS NOT DISTINCT") {
        " NULLS NOT DISTINCT"
    } else {
        ""
    };
    let columns = scan.parentheses()?;
    if columns.contains("WITHOUT OVERLAPS") {
        return None;
    }
    let mut clauses = String::new();
    let mut with = String::new();
    if scan.words("INCLUDE") {
        clauses = format!(" INCLUDE {}", scan.parentheses()?);
    }
    if scan.words("WITH") {
        with = format!(" WITH {}", scan.parentheses()?);
    }
    let mut timing = String::new();
    for words in ["DEFERRABLE", "INITIALLY DEFERRED"] {
        if scan.words(words) {
            timing = format!("{timing} {words}");
        }
    }
    let rest = scan.end()?;
    let kind = if primary { "PRIMARY KEY" } else { "UNIQUE" };
    Some(UniqueConstraint {
        index: format!(
            "CREATE UNIQUE INDEX {name} ON {table} USING btree {columns}{clauses}{nulls}{with}"
        ),
        constraint: format!(
            "ALTER TABLE ONLY {table} ADD CONSTRAINT {name} {kind} USING INDEX {name}{timing};\n{rest}"
        ),
        table,
    })
}

/// Splits a foreign key into adding and validating it. Returns `None` if it is not valid at the
/// source either.
pub(crate) fn foreign_key(definition: &str) -> Option<TwoStepConstraint> {
    let mut scan = PrefixParser::new(definition);
    let (table, name) = scan.add_constraint()?;
    if !scan.words("FOREIGN KEY") {
        return None;
    }
    let body = definition.trim_end().strip_suffix(';')?;
    if body.ends_with("NOT VALID") || body.ends_with("NOT ENFORCED") {
        return None;
    }
    Some(TwoStepConstraint {
        add: format!("{body} NOT VALID"),
        validate: format!("ALTER TABLE {table} VALIDATE CONSTRAINT {name}"),
        table,
    })
}

impl Entry {
    /// Returns the owner to assign, or `None` if ownership follows another object, as for an index.
    #[must_use]
    pub fn own_owner(&self) -> Option<&str> {
        owner(self).and(self.owner.as_deref())
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unique_constraints_become_an_index_and_a_constraint_on_it() {
        let split = unique_constraint(
            "ALTER TABLE ONLY \"a\"\"b\".\"t (x\"\n    ADD CONSTRAINT \"k;\" UNIQUE NULLS NOT DISTINCT (\"x)\", \"y\") \
             INCLUDE (\"z\") WITH (\"fillfactor\"='80') DEFERRABLE INITIALLY DEFERRED;\n\nALTER TABLE \"a\" CLUSTER ON \"k;\";\n",
        )
        .expect("recognised");
        assert_eq!(split.table, "\"a\"\"b\".\"t (x\"");
        assert_eq!(
            split.index,
            "CREATE UNIQUE INDEX \"k;\" ON \"a\"\"b\".\"t (x\" USING btree (\"x)\", \"y\") INCLUDE (\"z\") \
             NULLS NOT DISTINCT WITH (\"fillfactor\"='80')"
        );
        assert_eq!(
            split.constraint,
            "ALTER TABLE ONLY \"a\"\"b\".\"t (x\" ADD CONSTRAINT \"k;\" UNIQUE USING INDEX \"k;\" DEFERRABLE INITIALLY DEFERRED;\n\
             ALTER TABLE \"a\" CLUSTER ON \"k;\";"
        );
    }

    #[test]
    fn what_an_index_cannot_carry_runs_as_it_is() {
        for definition in [
            "ALTER TABLE ONLY \"s\".\"t\"\n    ADD CONSTRAINT \"c\" EXCLUDE USING \"gist\" (\"a\" WITH =);\n",
            "ALTER TABLE ONLY \"s\".\"t\"\n    ADD CONSTRAINT \"c\" PRIMARY KEY (\"a\", \"b\" WITHOUT OVERLAPS);\n",
            "ALTER TABLE ONLY \"s\".\"t\"\n    ADD CONSTRAINT \"c\" UNIQUE (\"a\") SOMETHING NEW;\n",
            "CREATE INDEX \"i\" ON \"s\".\"t\" USING \"btree\" (\"a\");\n",
            "ALTER TABLE ONLY \"s\".\"t\"\n    ADD CONSTRAINT \"c\" UNIQUE (\"a\"",
        ] {
            assert_eq!(unique_constraint(definition), None, "{definition}");
        }
    }

    #[test]
    fn a_unique_index_is_built_before_it_is_called_unique() {
        let plain = unique_index(
            "SET LOCAL default_tablespace = '';\nCREATE UNIQUE INDEX \"i;\" ON \"s\".\"t\" USING \"btree\" (\"lower\"(\"a\")) WHERE (\"b\" <> ';'::\"text\");\n\n\
             ALTER TABLE \"s\".\"t\" CLUSTER ON \"i;\";\n",
        )
        .expect("recognised");
        assert_eq!(
            (plain.table.as_str(), plain.index.as_str()),
            ("\"s\".\"t\"", "\"s\".\"i;\"")
        );
        assert_eq!(
            plain.create,
            "SET LOCAL default_tablespace = '';\nCREATE INDEX \"i;\" ON \"s\".\"t\" USING \"btree\" (\"lower\"(\"a\")) WHERE (\"b\" <> ';'::\"text\");"
        );
        assert_eq!(plain.rest, "ALTER TABLE \"s\".\"t\" CLUSTER ON \"i;\";");
        let key = unique_index(
            "ALTER TABLE ONLY \"s\".\"t\"\n    ADD CONSTRAINT \"k\" PRIMARY KEY (\"a\");\n",
        )
        .expect("recognised");
        assert_eq!(
            (key.create.as_str(), key.rest.as_str()),
            (
                "CREATE INDEX \"k\" ON \"s\".\"t\" USING btree (\"a\");",
                "ALTER TABLE ONLY \"s\".\"t\" ADD CONSTRAINT \"k\" PRIMARY KEY USING INDEX \"k\";"
            )
        );
        assert_eq!(
            unique_index("CREATE INDEX \"i\" ON \"s\".\"t\" (\"a\");"),
            None
        );
    }

    #[test]
    fn foreign_keys_are_added_before_they_are_validated() {
        let definition = "ALTER TABLE ONLY \"s\".\"t\"\n    ADD CONSTRAINT \"f\" FOREIGN KEY (\"a\") REFERENCES \"s\".\"u\"(\"a\")";
        let split = foreign_key(&format!("{definition};\n")).expect("recognised");
        assert_eq!(split.add, format!("{definition} NOT VALID"));
        assert_eq!(
            split.validate,
            "ALTER TABLE \"s\".\"t\" VALIDATE CONSTRAINT \"f\""
        );
        assert_eq!(foreign_key(&format!("{definition} NOT VALID;\n")), None);
    }
}
