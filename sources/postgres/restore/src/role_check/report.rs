//! Words the differences between the roles, one problem for each cause.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_server::identifier::quote;
use holdfast_source::Notes;
use holdfast_types::{ACCESS, Fault, NoteKind, count_of};
use std::collections::{BTreeMap, BTreeSet};

use super::comparison::{Cause, Differences, Effect};
use super::rights::{ObjectKind, Privilege};
use crate::finish::publish::without_secrets;

/// The number of causes that are reported. The others are counted.
const MAX_CAUSES: usize = 8;

/// The number of objects in a statement that mends a cause.
const MAX_OBJECTS: usize = 3;

/// Reports the most serious causes first.
pub(super) fn report(
    differences: &Differences,
    database: &str,
    notes: &Notes,
) -> Result<(), Fault> {
    let place = format!("in database {}", database.escape_debug());
    let access = notes.with_kind(NoteKind::Access);
    for ((cause, _), effect) in differences.problems.iter().take(MAX_CAUSES) {
        let (what, remedy) = describe(cause, effect);
        access.problem(format!("{ACCESS}{place}, {what}"), Some(&remedy))?;
    }
    if let Some(more @ 1..) = differences.problems.len().checked_sub(MAX_CAUSES) {
        access.problem(
            format!(
                "{ACCESS}{place}, the roles differ in {}",
                count_of(more, "lesser way")
            ),
            None,
        )?;
    }
    for ((cause, _), effect) in differences.remarks.iter().take(MAX_CAUSES) {
        notes.add(format!(
            "unlike in the backup, {}",
            describe(cause, effect).0
        ));
    }
    Ok(())
}

/// One cause for which some roles can do less or more than at the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleProblem {
    pub roles: BTreeSet<String>,
    pub what: String,
    pub remedy: String,
}

/// Lists all causes, the most serious first.
pub(super) fn list_problems(differences: &Differences) -> Vec<RoleProblem> {
    let problems = differences.problems.iter().map(|((cause, _), effect)| {
        let (what, remedy) = describe(cause, effect);
        RoleProblem {
            roles: effect.roles.clone(),
            what,
            remedy,
        }
    });
    problems.collect()
}

/// Returns the sentence for a cause, and its remedy.
fn describe(cause: &Cause, effect: &Effect) -> (String, String) {
    let names: Vec<&String> = effect.roles.iter().collect();
    let roles = format!(
        "{} {}",
        if names.len() == 1 { "role" } else { "roles" },
        list(&names)
    );
    let first = names.first().map(|role| quote(role)).unwrap_or_default();
    let actions = describe_actions(effect);
    match cause {
        Cause::Missing => (
            format!("{roles} cannot log in, because the server has no such role"),
            format!(
                "CREATE ROLE {first} LOGIN PASSWORD '…'; or restore the roles with --globals-only"
            ),
        ),
        Cause::NoLogin => (
            format!("{roles} cannot log in, because of NOLOGIN or a connection limit of 0"),
            format!("ALTER ROLE {first} LOGIN CONNECTION LIMIT -1;"),
        ),
        Cause::Expired => (
            format!("{roles} cannot log in, because the password has expired"),
            format!("ALTER ROLE {first} VALID UNTIL 'infinity';"),
        ),
        Cause::Membership(member, group) => {
            let actions = if actions.is_empty() {
                format!("act as {}", group.escape_debug())
            } else {
                actions
            };
            (
                format!(
                    "{roles} cannot {actions}, because {} is not a member of {}",
                    member.escape_debug(),
                    group.escape_debug()
                ),
                format!("GRANT {} TO {};", quote(group), quote(member)),
            )
        }
        Cause::WasSuperuser => (
            format!(
                "{roles} cannot {actions}, because only the source had a superuser of that name"
            ),
            format!("GRANT <the owner of those objects> TO {first};"),
        ),
        Cause::OtherOwner(old, new) => (
            format!(
                "{roles} cannot {actions}, because the owner is {} instead of {}",
                new.escape_debug(),
                old.escape_debug()
            ),
            write_statement(effect, 1, |kind, _, objects| {
                format!("ALTER {kind} {objects} OWNER TO {first};")
            }),
        ),
        Cause::NotGranted => (
            format!("{roles} cannot {actions}, because a grant is missing"),
            write_statement(effect, MAX_OBJECTS, |kind, privilege, objects| {
                format!("GRANT {privilege} ON {kind} {objects} TO {first};")
            }),
        ),
        Cause::RowSecurity => (
            format!("{roles} cannot {actions} in full, because row security now applies"),
            format!("ALTER ROLE {first} BYPASSRLS; or give it a policy on those tables"),
        ),
        Cause::Gained => (
            format!("{roles} can {actions}, and could not at the source"),
            write_statement(effect, MAX_OBJECTS, |kind, privilege, objects| {
                format!("REVOKE {privilege} ON {kind} {objects} FROM {first};")
            }),
        ),
        Cause::Setting(name, statement) => (
            format!("{roles} has another {}", name.escape_debug()),
            format!("{};", without_secrets(statement)),
        ),
    }
}

/// Writes the statement for the first privilege of an effect, and says if more are needed.
fn write_statement(
    effect: &Effect,
    max_objects: usize,
    write: impl Fn(&str, &str, &str) -> String,
) -> String {
    let Some(((kind, privilege), objects)) = effect.objects.first_key_value() else {
        return String::new();
    };
    let named: Vec<&str> = objects
        .iter()
        .take(max_objects)
        .map(String::as_str)
        .collect();
    let statement = write(kind.keyword(), privilege.keyword(), &named.join(", "));
    if effect.objects.len() > 1 || objects.len() > max_objects {
        format!("{statement} and the same for the others")
    } else {
        statement
    }
}

/// Describes the privileges of an effect, as in "read 26 tables or run 1 function".
fn describe_actions(effect: &Effect) -> String {
    let mut objects: BTreeMap<(ObjectKind, Privilege), BTreeSet<&String>> = BTreeMap::new();
    for ((kind, privilege), references) in &effect.objects {
        let action = match privilege {
            Privilege::Update | Privilege::Delete | Privilege::Truncate => Privilege::Insert,
            other => *other,
        };
        objects
            .entry((*kind, action))
            .or_default()
            .extend(references);
    }
    let mut actions: Vec<String> = Vec::new();
    for ((kind, privilege), references) in objects {
        let count = references.len();
        actions.push(match (kind, privilege) {
            (ObjectKind::Database, Privilege::Connect) => "connect".to_owned(),
            (ObjectKind::Database, Privilege::Temporary) => "create temporary tables".to_owned(),
            (ObjectKind::Database, _) => "create schemas".to_owned(),
            (_, Privilege::Own) => format!("alter {}", count_of(count, name_kind(kind))),
            (_, Privilege::Create) => format!("create objects in {}", count_of(count, "schema")),
            (_, Privilege::Select) => format!("read {}", count_of(count, "table")),
            (_, Privilege::Insert) => format!("write {}", count_of(count, "table")),
            (_, Privilege::Execute) => format!("run {}", count_of(count, "function")),
            _ => format!("use {}", count_of(count, name_kind(kind))),
        });
    }
    match actions.pop() {
        Some(last) if !actions.is_empty() => format!("{} or {last}", actions.join(", ")),
        last => last.unwrap_or_default(),
    }
}

fn name_kind(kind: ObjectKind) -> &'static str {
    match kind {
        ObjectKind::Database => "database",
        ObjectKind::Schema => "schema",
        ObjectKind::Table => "table",
        ObjectKind::Sequence => "sequence",
        ObjectKind::Routine => "function",
    }
}
