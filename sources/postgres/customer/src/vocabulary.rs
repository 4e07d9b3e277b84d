//! Knows what applications call their people, their secrets and their logs.
//!
//! A name never says whose a row is. It only says which kind of table or column has the values that do.

use crate::names::{split_words, strip_endings};

const PEOPLE: &str = "admin administrator people person principal user";
/// Columns by which a person logs in.
const LOGINS: &str = "email emailaddress login mail username";
/// Other columns that identify a person.
const PERSONAL: &str = "birthday displayname familyname firstname fullname givenname ip ipaddress lastname mobile \
    nickname phone phonenumber surname";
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
/// Tables whose rows let somebody in.
const CREDENTIALS: &str = "apikey authenticator credential mfa otp passkey password secret token totp totpdevice \
    twofactor webauthn";
/// The columns that have the secret in such a table.
const CREDENTIAL_VALUES: &str = "code codes data digest hash id key payload sid value";
const SECRETS: &str =
    "apikey credential dsn jwt otp passcode passphrase passwd password pwd salt secret token totp";
const SECRET_KEYS: &str =
    "access activation api auth encryption hashed license mfa ping private reset session signing";
const SECRET_CODES: &str = "access activation auth authorization backup confirmation invitation invite login \
    recovery reset verification";
/// Other whole names of secrets.
const SECRET_NAMES: &str =
    "authorization connectionstring databaseurl dbpass pass pin slackwebhookurl smtppass";
/// The last words of columns that only describe a secret.
const DESCRIPTIONS: &str = "address algorithm at count endpoint expires expiry format id kind label length limit \
    method name policy scope status symbol type uri url usage";

/// Whether a list has a word, or its singular.
fn has(list: &str, word: &str) -> bool {
    let is_plural_of = |noun: &str| match word.strip_suffix("ies") {
        Some(stem) => noun.strip_suffix('y') == Some(stem),
        None => matches!(word.strip_prefix(noun), Some("s" | "es")),
    };
    list.split(' ')
        .any(|noun| noun == word || is_plural_of(noun))
}

fn ends_with(name: &str, list: &str) -> bool {
    split_words(name).last().is_some_and(|word| has(list, word))
}

/// Whether a name has a word of a list, which may be written as two, as `api_keys` is.
fn contains(name: &str, list: &str) -> bool {
    let words = split_words(name);
    words.iter().any(|word| has(list, word))
        || words.windows(2).any(|pair| has(list, &pair.concat()))
}

pub(crate) fn is_people_table(table: &str) -> bool {
    ends_with(table, PEOPLE) || table.ends_with("user")
}

pub(crate) fn is_login_column(column: &str) -> bool {
    has(LOGINS, &split_words(column).concat())
        || split_words(column)
            .last()
            .is_some_and(|word| word == "email")
}

pub(crate) fn is_personal_column(column: &str) -> bool {
    is_login_column(column) || has(PERSONAL, &split_words(column).concat())
}

pub(crate) fn is_password_column(column: &str) -> bool {
    contains(column, "passwd password pwd") && is_secret_column(column)
}

pub(crate) fn is_tenant_table(table: &str) -> bool {
    ends_with(table, TENANTS)
}

pub(crate) fn is_membership_table(table: &str) -> bool {
    ends_with(table, MEMBERSHIPS) || table.ends_with("membership")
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

pub(crate) fn is_audience_column(column: &str) -> bool {
    is_internal_audience(column) || ends_with(column, "audience kind scope type visibility")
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

/// Whether a table has tokens, second factors or sessions. The sessions of a conference do not expire.
pub(crate) fn is_credential_table<'a>(
    table: &str,
    mut columns: impl Iterator<Item = &'a str>,
) -> bool {
    let is_of_login = |column: &str| {
        contains(
            column,
            "expire expiry ipaddress lastactivity sessionid useragent",
        )
    };
    contains(table, CREDENTIALS)
        || table.ends_with("token")
        || has_secret_word(table)
        || ends_with(table, "session") && columns.any(is_of_login)
}

/// Whether a column of a table of credentials has the credential itself.
pub(crate) fn is_credential_value(column: &str) -> bool {
    has(CREDENTIAL_VALUES, column) || ends_with(column, "data key") || column == "session_id"
}

pub(crate) fn is_secret_column(column: &str) -> bool {
    let whole = split_words(column).concat();
    SECRET_NAMES.split(' ').any(|name| name == whole) || has_secret_word(column)
}

fn has_secret_word(name: &str) -> bool {
    let words = split_words(name);
    let is_pair = |pair: &[String]| {
        has("key", &pair[1]) && has(SECRET_KEYS, &pair[0])
            || has("code", &pair[1]) && has(SECRET_CODES, &pair[0])
    };
    !ends_with(name, DESCRIPTIONS)
        && (words.iter().any(|word| has(SECRETS, word)) || words.windows(2).any(is_pair))
}

/// Whether a column may have secrets in some rows. A translation only speaks of passwords.
pub(crate) fn is_container_column(table: &str, column: &str) -> bool {
    ends_with(column, CONTAINERS) && !contains(table, "i18n locale translation")
}

/// Whether a column has the value of a setting, which another column names.
pub(crate) fn is_value_column(column: &str) -> bool {
    ends_with(column, "payload value")
}

/// Whether a column says what the `value` of its row is.
pub(crate) fn is_label_column(column: &str) -> bool {
    ends_with(column, "key name var")
}

/// Whether JSON, YAML or a list of settings has a secret, or a URL has a password.
pub(crate) fn has_secret_entry(text: &str) -> bool {
    let is_in_name = |own: char| own.is_ascii_alphanumeric() || matches!(own, '_' | '-');
    let has_secret_name = |before: &str| {
        let before = before.trim_end_matches([':', '=', '"', '\\', ' ']);
        before
            .rsplit(|own| !is_in_name(own))
            .next()
            .is_some_and(is_secret_column)
    };
    let has_password = |address: &str| {
        let authority = address
            .split(['/', '"', ' ', '\n'])
            .next()
            .unwrap_or_default();
        authority
            .split_once('@')
            .is_some_and(|(login, _)| login.contains(':'))
    };
    let mut entries = text.split_inclusive([':', '=']);
    entries.any(|before| before.ends_with([':', '=']) && has_secret_name(before))
        || text.split("://").skip(1).any(has_password)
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
    fn a_secret_is_told_from_what_describes_it() {
        for column in [
            "password_digest",
            "encrypted_password",
            "reset_password_token",
            "twoFactorSecret",
            "backupCodes",
            "hashedKey",
            "api_key_readonly",
            "otp_secret",
            "remember_token",
        ] {
            assert!(is_secret_column(column), "{column}");
        }
        for column in [
            "token_type",
            "password_changed_at",
            "api_key_id",
            "country_code",
            "key",
            "secretary",
        ] {
            assert!(!is_secret_column(column), "{column}");
        }
    }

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

    #[test]
    fn only_the_sessions_of_logins_are_credentials() {
        let is_credential = |table, columns: &str| is_credential_table(table, columns.split(' '));
        assert!(is_credential("django_session", "session_key expire_date"));
        assert!(is_credential("ApiKey", "label") && is_credential("otp_totp_totpdevice", "key"));
        assert!(!is_credential("sessions", "title starts_at"));
    }
}
