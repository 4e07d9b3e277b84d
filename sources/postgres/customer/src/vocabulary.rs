//! Knows what applications call their tenants, their members and their logs.
//!
//! A name never says whose a row is. It only says which kind of table or column has the values that do.

use holdfast_postgres_mask::words::{contains, ends_with, has, split_words};
pub(crate) use holdfast_postgres_mask::words::{
    is_credential_table, is_credential_value, is_login_column, is_password_column, is_people_table,
    is_personal_column, is_secret_column,
};

use crate::names::strip_endings;

/// Tables that customers are organised in.
const TENANTS: &str = "account client company customer group org organisation organiser organization organizer \
    project site team tenant workspace";
const MEMBERSHIPS: &str =
    "affiliation collaboration collaborator employment member membership seat teammate";
/// Join tables that are memberships if they lead straight to the root.
const GRANTS: &str =
    "access admin employee manager owner participant permission profile role staff user";
/// The stems of columns that name the person whose a row is.
const HOLDERS: &str = "holder member owner person receiver recipient sender user";
/// The last words of columns that name the person who did something.
const ACTORS: &str =
    "actor assigned assignee author by commenter creator editor reporter reviewer uploader";
/// Tables whose rows go with the thing that they are about, whoever wrote them.
const CONTENTS: &str =
    "annotation answer attachment comment like note reaction reply review vote watcher";
/// Tables that record what happened.
const LOGS: &str = "action activity analytic audit change delivery event history job journal log logentry \
    notification outbox revision version visit";
/// Tables that keep a copy of deleted rows.
const ARCHIVES: &str = "archive archived deleted deletion tombstone trash";
/// Tables whose rows are there to be used up.
const QUEUES: &str = "basket cart invitation invite outbox queue queued";
/// What waits in a table such as `scheduled_emails`.
const ERRANDS: &str = "email job mail message notification reminder";
/// The words of tables that the operator's staff keeps about customers.
const OPERATORS: &str = "admin backoffice";
/// Those for whom a note is, if it is not for the customer.
const STAFF: &str = "admin backoffice internal staff support";
/// The words of tables in which customers talk with the operator's staff.
const HELPDESKS: &str = "helpdesk support ticket";
/// The last words of tables whose rows let one person see or do something.
const ACCESSES: &str = "access acl collaborator grant permission role share";
/// What has become of a membership that lets nobody in.
const ENDINGS: &str =
    "banned blocked deactivated deleted disabled ended inactive left removed revoked suspended";
/// The words of tables that let the operator's staff in.
const VISITS: &str = "impersonation support sudo";
/// Columns that may have any settings, or a whole row.
const CONTAINERS: &str =
    "change config configuration header object option payload preference property setting value";
/// Other tables whose rows without a customer are somebody's, and not everybody's.
const PRIVATE: &str = "attachment blob cart charge email export feedback file import invitation invite invoice \
    lead message order payment request signup subscription ticket transaction upload";
/// Tables whose rows without a parent are for everybody.
const CATALOGS: &str =
    "category definition label plan preset role setting status tag template theme type";
pub(crate) fn is_tenant_table(table: &str) -> bool {
    ends_with(table, TENANTS)
}

pub(crate) fn is_membership_table(table: &str) -> bool {
    ends_with(table, MEMBERSHIPS) || table.ends_with("membership")
}

/// Django writes a model's name as one word.
pub(crate) fn is_access_table(table: &str) -> bool {
    ends_with(table, ACCESSES)
        || ACCESSES
            .split(' ')
            .any(|word| word.len() > 4 && table.ends_with(word))
}

pub(crate) fn is_ending(status: &str) -> bool {
    has(ENDINGS, &status.to_lowercase())
}

/// How a column can say something about its row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// By being true, or by having a time.
    Set,
    False,
    /// By a text for which a test holds.
    Text,
}

/// Says how a column can tell that a membership has ended.
pub(crate) fn find_ending_mark(column: &str) -> Option<Mark> {
    let words = split_words(column);
    let mut words = words.iter().filter(|word| !has("at date is on", word));
    match [words.next(), words.next()] {
        [Some(word), None] if is_ending(word) => Some(Mark::Set),
        [Some(word), None] if has("active enabled", word) => Some(Mark::False),
        _ => ends_with(column, "state status").then_some(Mark::Text),
    }
}

pub(crate) fn is_grant_table(table: &str) -> bool {
    ends_with(table, GRANTS)
        || table.ends_with("profile")
        || split_words(table).iter().any(|word| word == "users")
}

pub(crate) fn is_role_column(column: &str) -> bool {
    has("role", &strip_endings(column).concat())
}

pub(crate) fn is_holder_column(column: &str) -> bool {
    has(HOLDERS, &strip_endings(column).concat())
}

pub(crate) fn is_actor_column(column: &str) -> bool {
    strip_endings(column).iter().any(|word| has(ACTORS, word))
}

pub(crate) fn is_content_table(table: &str) -> bool {
    ends_with(table, CONTENTS)
}

pub(crate) fn is_log_table(table: &str) -> bool {
    ends_with(table, LOGS) || table.ends_with("log")
}

/// Whether a new row of a table only tells of a deletion in its transaction.
pub(crate) fn is_record_table(table: &str) -> bool {
    is_log_table(table) || contains(table, ARCHIVES) || ends_with(table, ERRANDS)
}

pub(crate) fn is_queue_table(table: &str) -> bool {
    contains(table, QUEUES)
        || contains(table, "delayed pending scheduled") && ends_with(table, ERRANDS)
}

/// Whether a table has what the operator's staff writes about customers, such as `active_admin_comments`.
pub(crate) fn is_internal_table(table: &str) -> bool {
    let whole = split_words(table).concat();
    let is_of_notes = ["adminnote", "staffnote", "supportnote"]
        .iter()
        .any(|noun| whole.trim_end_matches('s').ends_with(noun));
    is_of_notes
        || contains(table, OPERATORS) && (is_log_table(table) || ends_with(table, "comment note"))
        || is_visit_table(table) && ends_with(table, "access grant session")
}

pub(crate) fn is_visit_table(table: &str) -> bool {
    contains(table, VISITS)
}

/// Whether a column of a customer or a user has what the staff thinks of them.
pub(crate) fn is_staff_note_column(column: &str) -> bool {
    contains(column, STAFF) && ends_with(column, "comment memo note remark")
}

pub(crate) fn is_helpdesk_table(table: &str) -> bool {
    contains(table, HELPDESKS)
}

/// Whether all rows of a table are internal notes, such as `internal_notes` or `ticket_notes`.
pub(crate) fn has_only_internal_notes(table: &str) -> bool {
    ends_with(table, "note") && is_helpdesk_table(table)
        || ends_with(table, "comment note") && contains(table, "internal")
        || table.ends_with("internalnote")
}

/// Whether a table has notes or messages, of which some may be internal.
pub(crate) fn is_note_table(table: &str) -> bool {
    is_content_table(table) || is_log_table(table) || ends_with(table, "message")
}

/// Whether the name of a flag, or the value of a column such as `visibility`, keeps a note from the customer.
pub(crate) fn is_internal_audience(text: &str) -> bool {
    let words = split_words(text);
    let mut words = words.iter().filter(|word| !has("comment is note", word));
    match [words.next(), words.next(), words.next()] {
        [Some(word), None, _] => word == "internal",
        [Some(who), Some(only), None] => has(STAFF, who) && only == "only",
        _ => false,
    }
}

/// In a helpdesk, a private reply is for the staff too.
pub(crate) fn is_private_audience(text: &str) -> bool {
    is_internal_audience(text) || find_stem(text) == "private"
}

fn find_stem(mark: &str) -> String {
    let words = split_words(mark).into_iter();
    words.filter(|word| !has("comment is note", word)).collect()
}

/// Says how a column can tell that a note is not for everybody.
pub(crate) fn find_audience_mark(column: &str, is_of_helpdesk: bool) -> Option<Mark> {
    if is_internal_audience(column) || is_of_helpdesk && is_private_audience(column) {
        Some(Mark::Set)
    } else if is_of_helpdesk
        && has(
            "customervisible public visibletocustomer",
            &find_stem(column),
        )
    {
        Some(Mark::False)
    } else {
        ends_with(column, "audience kind scope type visibility").then_some(Mark::Text)
    }
}

/// Whether a column of a log tells where somebody was.
pub(crate) fn is_trace_column(column: &str) -> bool {
    is_personal_column(column)
        || has(
            "remoteaddr remoteaddress remoteip useragent",
            &split_words(column).concat(),
        )
}

pub(crate) fn is_private_table(table: &str) -> bool {
    is_log_table(table) || ends_with(table, PRIVATE)
}

pub(crate) fn is_catalog_table(table: &str) -> bool {
    ends_with(table, CATALOGS)
}

/// Whether a column may have secrets in some rows. A translation only speaks of passwords.
pub(crate) fn is_container_column(table: &str, column: &str) -> bool {
    let is_sent_mail =
        contains(table, "email mail") && is_record_table(table) && contains(column, "body");
    ends_with(column, CONTAINERS) && !contains(table, "i18n locale translation") || is_sent_mail
}

/// Whether a column has the value of a setting, which another column names.
pub(crate) fn is_value_column(column: &str) -> bool {
    ends_with(column, "payload value")
}

/// Whether a column says what the `value` of its row is.
pub(crate) fn is_label_column(column: &str) -> bool {
    ends_with(column, "key name var")
}

/// Lists what may be the names in JSON, YAML or a list of settings.
pub(crate) fn list_entry_names(text: &str) -> impl Iterator<Item = &str> {
    let is_in_name = |own: char| own.is_ascii_alphanumeric() || matches!(own, '_' | '-');
    let entries = text.split_inclusive([':', '=']);
    entries.filter_map(move |entry| {
        let before = entry
            .strip_suffix([':', '='])?
            .trim_end_matches(['"', '\\', ' ']);
        before.rsplit(|own| !is_in_name(own)).next()
    })
}

/// Whether an entry has a secret, or a URL has a password.
pub(crate) fn has_secret_entry(text: &str) -> bool {
    let has_password = |address: &str| {
        let authority = address
            .split(['/', '"', ' ', '\n'])
            .next()
            .unwrap_or_default();
        authority
            .split_once('@')
            .is_some_and(|(login, _)| login.contains(':'))
    };
    list_entry_names(text).any(is_secret_column) || text.split("://").skip(1).any(has_password)
}

/// Whether a column marks its row as deleted.
pub(crate) fn is_deletion_mark(column: &str) -> bool {
    let words = split_words(column);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    matches!(
        words[..],
        [mark] | [mark, "at" | "on"] | ["is" | "date", mark] if has("deleted discarded trashed", mark)
    )
}

/// Ranks a column by how well it tells a person which row is meant. The lowest is the best.
pub(crate) fn rank_title(column: &str) -> Option<usize> {
    let name = split_words(column).concat();
    let titles = [
        "name",
        "title",
        "subject",
        "label",
        "displayname",
        "slug",
        "number",
        "username",
        "email",
    ];
    titles.iter().position(|title| *title == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_inside_a_value() {
        for text in [
            r#"{"a": {"secret_key": "x"}}"#,
            "id: 1\nencrypted_password: x",
            "apiKey=x",
            "postgres://app:x@db/shop",
        ] {
            assert!(has_secret_entry(text), "{text}");
        }
        for text in [
            "Reset your password",
            r#"{"token_type": "secret"}"#,
            "https://shop.example:8/@ann",
        ] {
            assert!(!has_secret_entry(text), "{text}");
        }
    }

    #[test]
    fn a_note_for_the_staff_is_told_from_one_by_the_staff() {
        for text in ["internal", "isInternal", "INTERNAL_NOTE", "staff_only"] {
            assert!(is_internal_audience(text), "{text}");
        }
        for text in ["is_staff", "support", "internal_id", "public", ""] {
            assert!(!is_internal_audience(text), "{text}");
        }
    }
}
