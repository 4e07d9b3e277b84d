//! Plans the outcome for one schema object.

use super::database::RestoredDatabase;
use super::target_facts::TargetFacts;
use super::trial::{TrialOutcome, TrialOutcomes};
use super::{Finding, MISSING_ROLE};
use holdfast_postgres_schema::{Entry, Kind, is_kept, manual_sql};
use holdfast_postgres_server::sql_tokens::{Token, Tokens, unquote};

const AS_SUPERUSER: &str = "restore as a superuser";

/// The hint for an owner that the restoring role cannot become.
const BE_MEMBER: &str = "grant that role to the restoring role (create it first if it is part of the restore), or restore without owners, with owners = false";

/// Returns the finding for an entry, or `None` if it is not a separate object or was not requested.
/// With `is_vital`, a failure blocks the restore.
pub(super) fn finding(
    database: &RestoredDatabase<'_>,
    entry: &Entry,
    is_vital: bool,
    answers: &TrialOutcomes,
) -> Option<Finding> {
    let is_object = !matches!(entry.kind(), Kind::Session | Kind::Database | Kind::Rows);
    if !is_object || !is_kept(entry, database.options) {
        return None;
    }
    let target = database.target;
    let found = refusal(database, entry, is_vital, answers)
        .or_else(|| version(database, entry))
        .or_else(|| roles(database, entry))
        .or_else(|| collation(entry, target))
        .or_else(|| access_method(database, entry));
    Some(found.unwrap_or_else(|| {
        let tablespace = entry.tablespace.as_deref();
        match tablespace.and_then(|name| target.without_tablespace(name)) {
            Some(how) => Finding::changed(entry.display_name(), how),
            None => Finding::restored(entry.display_name()),
        }
    }))
}

/// Returns the reason that the server may reject an object, and the remedy.
pub(super) fn doubt(entry: &Entry, target: &TargetFacts) -> Option<(String, &'static str)> {
    let by_role = |what: &str| {
        let why = format!("only a superuser may create {what}");
        (!target.is_superuser).then_some((why, AS_SUPERUSER))
    };
    if entry.kind() == Kind::Extension {
        return match target.extensions.get(&entry.name) {
            Some(available) if available.needs_superuser => by_role("the extension"),
            Some(_) => None,
            None => {
                let why = "the extension is not installed on the server".to_owned();
                Some((why, "install the extension's package on the server"))
            }
        };
    }
    let what = match (entry.kind(), entry.label.as_str()) {
        (Kind::EventTrigger, _) => "an event trigger",
        (_, "PUBLICATION") if entry.definition.contains(" FOR ALL TABLES") => {
            "a publication of all tables"
        }
        (_, "PUBLICATION TABLES IN SCHEMA") => "a publication of a schema",
        (Kind::Subscription, _) => "a subscription",
        (_, "FOREIGN DATA WRAPPER" | "PROCEDURAL LANGUAGE" | "CAST" | "OPERATOR CLASS")
        | (
            _,
            "OPERATOR FAMILY" | "ACCESS METHOD" | "TEXT SEARCH TEMPLATE" | "TEXT SEARCH PARSER",
        ) => "it",
        (Kind::Function, _) if entry.definition.contains("LANGUAGE \"c\"") => {
            "a C-language function"
        }
        (Kind::Type, "TYPE") if entry.definition.contains("INPUT = ") => "a base type",
        _ => return None,
    };
    by_role(what)
}

fn refusal(
    database: &RestoredDatabase<'_>,
    entry: &Entry,
    is_vital: bool,
    answers: &TrialOutcomes,
) -> Option<Finding> {
    let (why, help) = doubt(entry, database.target)?;
    // Some managed services let their administrator create extensions anyway.
    let may_succeed =
        entry.kind() == Kind::Extension && database.target.extensions.contains_key(&entry.name);
    let object = entry.display_name();
    Some(match (answers.get(&entry.id), is_vital) {
        (Some(TrialOutcome::Allowed), _) => return None,
        (Some(TrialOutcome::Refused(reason)), true) => Finding::blocks(object, reason, help),
        (Some(TrialOutcome::Refused(reason)), false) => {
            Finding::refused(object, reason).help(manual_sql(entry, database.options))
        }
        (None, true) if !may_succeed => Finding::blocks(object, why, help),
        (None, true) => Finding::changed(object, format!("{why}; the restore will try anyway")),
        (None, false) => {
            let how = format!(
                "{why}; the restore will try anyway, and leave it out if the server refuses"
            );
            Finding::changed(object, how)
        }
    })
}

/// Reports an extension whose version differs on the target.
fn version(database: &RestoredDatabase<'_>, entry: &Entry) -> Option<Finding> {
    if entry.kind() != Kind::Extension {
        return None;
    }
    let now = &database.target.extensions.get(&entry.name)?.default_version;
    let mut extensions = database.facts.extensions.iter();
    let was = &extensions
        .find(|extension| extension.name == entry.name)?
        .version;
    let how = format!("version {now} instead of {was}");
    (was != now).then(|| Finding::changed(entry.display_name(), how))
}

fn roles(database: &RestoredDatabase<'_>, entry: &Entry) -> Option<Finding> {
    let target = database.target;
    let blocks = |why: String, help: &str| Some(Finding::blocks(entry.display_name(), why, help));
    if database.options.owners
        && let Some(owner) = entry.own_owner()
    {
        let shown = owner.escape_debug();
        if !target.roles.contains(owner) {
            return blocks(format!("its owner {shown} does not exist"), MISSING_ROLE);
        }
        if !target.is_superuser && !target.member_of.contains(owner) {
            let why = format!("the restoring role is not a member of its owner {shown}");
            return blocks(why, BE_MEMBER);
        }
    }
    let mut mentioned = mentioned_roles(entry).into_iter();
    let missing = mentioned.find(|role| !target.roles.contains(role))?;
    let why = format!("role {} does not exist", missing.escape_debug());
    blocks(why, MISSING_ROLE)
}

/// Returns the roles that a definition names: grantees, and the roles of a policy or user mapping.
pub(super) fn mentioned_roles(entry: &Entry) -> Vec<String> {
    let (before, stop): (&[&str], &[&str]) = match (entry.kind(), entry.label.as_str()) {
        (Kind::Rights, _) => return roles_of_rights(&entry.definition),
        (_, "POLICY") => (&["TO"], &["USING", "CHECK"]),
        (_, "USER MAPPING") => (&["FOR"], &["SERVER"]),
        _ => return Vec::new(),
    };
    names_after(&entry.definition, before, stop)
}

/// Returns the roles that privilege statements name.
pub(crate) fn roles_of_rights(statements: &str) -> Vec<String> {
    names_after(statements, &["TO", "FROM", "ROLE", "AUTHORIZATION"], &[])
}

/// Returns the quoted names that follow a word in `before`, up to the first word in `stop`.
pub(super) fn names_after(text: &str, before: &[&str], stop: &[&str]) -> Vec<String> {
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

/// Returns the C library's locale that a collation uses.
pub(super) fn find_libc_locale(entry: &Entry) -> Option<String> {
    let definition = &entry.definition;
    if entry.label != "COLLATION" || !definition.contains("provider = libc") {
        return None;
    }
    let (_, rest) = definition
        .split_once("locale = ")
        .or_else(|| definition.split_once("lc_collate = "))?;
    unquote(rest)
}

fn collation(entry: &Entry, target: &TargetFacts) -> Option<Finding> {
    if entry.label != "COLLATION" {
        return None;
    }
    let blocks = |why: String, help: &str| Some(Finding::blocks(entry.display_name(), why, help));
    if entry.definition.contains("provider = icu") && !target.has_icu {
        let why = "the server was built without ICU".to_owned();
        return blocks(why, "restore into a server with ICU");
    }
    let locale = find_libc_locale(entry)?;
    if target.knows_locale(&locale) {
        return None;
    }
    blocks(
        format!("the server has no locale {}", locale.escape_debug()),
        "install the locale on the server and restart it",
    )
}

fn access_method(database: &RestoredDatabase<'_>, entry: &Entry) -> Option<Finding> {
    let method = entry.access_method.as_ref()?;
    if database.target.access_methods.contains(method) {
        return None;
    }
    // An access method that an extension or the schema itself creates does not exist yet.
    let mut others = database.archive.entries.iter();
    let is_brought =
        others.any(|other| other.kind() == Kind::Extension || other.label == "ACCESS METHOD");
    (!is_brought).then(|| {
        Finding::blocks(
            entry.display_name(),
            format!("the server has no access method {}", method.escape_debug()),
            "install the extension that provides it",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_schema::Section;
    use holdfast_postgres_server::layout::Oid;

    fn roles_of(label: &str, definition: &str) -> Vec<String> {
        mentioned_roles(&Entry {
            id: 1,
            catalog: Oid(0),
            oid: Oid(0),
            name: "n".to_owned(),
            label: label.to_owned(),
            section: Section::After,
            definition: definition.to_owned(),
            drop: String::new(),
            schema: None,
            tablespace: None,
            access_method: None,
            relation_kind: None,
            owner: None,
            needs: Vec::new(),
        })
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
