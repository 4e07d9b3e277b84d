//! Plans the outcome for one schema object.

use super::database::RestoredDatabase;
use super::target_facts::TargetFacts;
use super::trial::{TrialOutcome, TrialOutcomes};
use super::{Finding, MISSING_ROLE};
use holdfast_postgres_schema::{Clause, Entry, Kind, is_kept, manual_sql};

const AS_SUPERUSER: &str = "restore as a superuser";

/// The hint for an owner that the restoring role cannot become.
const BE_MEMBER: &str = "grant that role to the restoring role (create it first if it is part of the restore), or restore without owners, with --no-owner";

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
        (_, "PUBLICATION") if entry.has_clause(Clause::AllTables) => "a publication of all tables",
        (_, "PUBLICATION TABLES IN SCHEMA") => "a publication of a schema",
        (Kind::Subscription, _) => "a subscription",
        (_, "FOREIGN DATA WRAPPER" | "PROCEDURAL LANGUAGE" | "CAST" | "OPERATOR CLASS")
        | (
            _,
            "OPERATOR FAMILY" | "ACCESS METHOD" | "TEXT SEARCH TEMPLATE" | "TEXT SEARCH PARSER",
        ) => "it",
        (Kind::Function, _) if entry.has_clause(Clause::LanguageC) => "a C-language function",
        (Kind::Type, "TYPE") if entry.has_clause(Clause::InputFunction) => "a base type",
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
    let mut mentioned = entry.list_roles().into_iter();
    let missing = mentioned.find(|role| !target.roles.contains(role))?;
    let why = format!("role {} does not exist", missing.escape_debug());
    blocks(why, MISSING_ROLE)
}

fn collation(entry: &Entry, target: &TargetFacts) -> Option<Finding> {
    if entry.label != "COLLATION" {
        return None;
    }
    let blocks = |why: String, help: &str| Some(Finding::blocks(entry.display_name(), why, help));
    if entry.has_clause(Clause::IcuProvider) && !target.has_icu {
        let why = "the server was built without ICU".to_owned();
        return blocks(why, "restore into a server with ICU");
    }
    let locale = entry.find_libc_locale()?;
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
