//! Knows what applications call their people and their secrets. A list of words has spaces between them.

const PEOPLE: &str = "admin administrator people person principal user";
/// Columns by which a person logs in.
const LOGINS: &str = "email emailaddress login mail username";
/// Other columns that identify a person.
const PERSONAL: &str = "birthday displayname familyname firstname fullname givenname ip ipaddress lastname mobile \
    nickname phone phonenumber surname";
/// Tables whose rows let somebody in.
const CREDENTIALS: &str = "apikey authenticator credential mfa otp passkey password secret token totp totpdevice \
    twofactor webauthn";
/// The columns that have the secret in such a table.
const CREDENTIAL_VALUES: &str = "code codes data digest hash id key payload sid value";
const SECRETS: &str = "apikey credential dsn jwt otp passcode passphrase passwd password pw pwd salt secret token totp";
const SECRET_KEYS: &str =
    "access activation api auth encryption hashed license mfa ping private reset session signing";
const SECRET_CODES: &str = "access activation alarm auth authorization backup confirmation door entry gate invitation \
    invite lock login recovery reset security verification";
/// Other whole names of secrets.
const SECRET_NAMES: &str =
    "authorization connectionstring databaseurl dbpass pass pin smtppass wifi";
/// The last words of columns that only describe a secret.
const DESCRIPTIONS: &str = "address algorithm at count endpoint expires expiry format id kind label length limit \
    method name policy scope status symbol type uri url usage";

/// Splits `pull_request` or `PullRequest` into words in lower case.
pub fn split_words(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_after_lower = false;
    for letter in name.chars() {
        if !letter.is_alphanumeric() || is_after_lower && letter.is_uppercase() {
            words.push(String::new());
        }
        if letter.is_alphanumeric()
            && let Some(word) = words.last_mut()
        {
            word.extend(letter.to_lowercase());
        }
        is_after_lower = letter.is_lowercase();
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Whether a list has a word, or its singular.
pub fn has(list: &str, word: &str) -> bool {
    let is_plural_of = |noun: &str| match word.strip_suffix("ies") {
        Some(stem) => noun.strip_suffix('y') == Some(stem),
        None => matches!(word.strip_prefix(noun), Some("s" | "es")),
    };
    list.split(' ')
        .any(|noun| noun == word || is_plural_of(noun))
}

/// Whether the last word of a name is in a list. A number is no word, as in `messages_20270110`.
pub fn ends_with(name: &str, list: &str) -> bool {
    let mut words = split_words(name).into_iter();
    let last = words.rfind(|word| !word.bytes().all(|letter| letter.is_ascii_digit()));
    last.is_some_and(|word| has(list, &word))
}

/// Whether a name has a word of a list, which may be written as two, as `api_keys` is.
pub fn contains(name: &str, list: &str) -> bool {
    let words = split_words(name);
    words.iter().any(|word| has(list, word))
        || words.windows(2).any(|pair| has(list, &pair.concat()))
}

pub fn is_people_table(table: &str) -> bool {
    ends_with(table, PEOPLE) || table.ends_with("user")
}

pub fn is_login_column(column: &str) -> bool {
    has(LOGINS, &split_words(column).concat())
        || split_words(column)
            .last()
            .is_some_and(|word| word == "email")
}

pub fn is_personal_column(column: &str) -> bool {
    is_login_column(column) || has(PERSONAL, &split_words(column).concat())
}

pub fn is_password_column(column: &str) -> bool {
    contains(column, "passwd password pwd") && is_secret_column(column)
}

/// Whether a table has tokens, second factors or sessions. The sessions of a conference do not expire.
pub fn is_credential_table<'a>(table: &str, mut columns: impl Iterator<Item = &'a str>) -> bool {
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
pub fn is_credential_value(column: &str) -> bool {
    has(CREDENTIAL_VALUES, column) || ends_with(column, "data key") || column == "session_id"
}

pub fn is_secret_column(column: &str) -> bool {
    let whole = split_words(column).concat();
    SECRET_NAMES.split(' ').any(|name| name == whole)
        || whole.ends_with("webhookurl")
        || has_secret_word(column)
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
    fn only_the_sessions_of_logins_are_credentials() {
        let is_credential = |table, columns: &str| is_credential_table(table, columns.split(' '));
        assert!(is_credential("django_session", "session_key expire_date"));
        assert!(is_credential("ApiKey", "label") && is_credential("otp_totp_totpdevice", "key"));
        assert!(!is_credential("sessions", "title starts_at"));
    }
}
