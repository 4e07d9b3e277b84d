//! Removes the passwords and tokens from definitions, such as the header of a trigger's webhook.

use regex::{Captures, Regex};
use std::borrow::Cow;
use std::sync::LazyLock;

use crate::words::is_secret_column;

const REMOVED: &str = "removed";

/// Each has a `secret`. If it has a `name`, that must be one of a secret.
static PATTERNS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let patterns = [
        r"\b(?:Bearer|[Aa]uthorization[\x22':, ]+(?:Basic|Token)) +(?<secret>[\w.~+/=-]{8,})",
        r"://[\w.%+-]*:(?<secret>[\w.~%+!*=-]+)@",
        r"[?&](?<name>[\w-]+)=(?<secret>[\w.~+/-]{4,})",
        r"hooks\.slack\.com/services/(?<secret>[\w/]+)",
        // A connection string, and not an `UPDATE`.
        r"\b(?:dbname|host|port|user)=[ -&(-~]*?\bpassword=(?<secret>[!#&*-:=-~][!#-&*-:=-~]*)",
        r"'password=(?<secret>[!#&*-:=-~]+) [ -&(-~]*?\b(?:dbname|host|user)=",
        // A variable, a column or a key of JSON.
        r"(?<name>\w+)\x22?(?: +(?:CONSTANT +|constant +)?\x22?(?i:text|varchar)\x22?)?(?: *(?::=|=>|=)| +DEFAULT) *'(?<secret>[\w.~+/=!#@^&*-]{8,})'",
        r"\x22(?<name>[\w-]+)\x22 *: *\x22(?<secret>[\w.~+/=!#@^&*-]{8,})\x22",
        // The arguments of a function. Without a digit, the second may be the name of a column.
        r"'(?<name>[\w-]+)' *, *'(?<secret>[\w.~+/=-]*[a-zA-Z][\w.~+/=-]*\d[\w.~+/=-]{6,})'",
        r"pgp_sym_(?:de|en)crypt(?:_bytea)?\x22?\([ -&(-:<-~]*?, *'(?<secret>[ -&(-~]+)'",
        r"\b(?<secret>(?:[rs]k_(?:live|test)_|whsec_|xox[abp]-|gh[ops]_|AKIA|SG\.|eyJ)[\w.-]{16,})",
    ];
    let compile = |pattern| Regex::new(&format!("(?-u){pattern}")).expect("a valid pattern");
    patterns.map(compile).into()
});

/// Returns `None` if some SQL has no secret.
pub fn remove_secrets(sql: &str) -> Option<String> {
    if !sql.contains('\'') {
        return None;
    }
    let blank = |found: &Captures<'_>| {
        let whole = found.get_match();
        let is_secret = found
            .name("name")
            .is_none_or(|name| is_secret_column(name.as_str()));
        match found.name("secret") {
            Some(secret) if is_secret => {
                let mut text = whole.as_str().to_owned();
                text.replace_range(
                    secret.start() - whole.start()..secret.end() - whole.start(),
                    REMOVED,
                );
                text
            }
            _ => whole.as_str().to_owned(),
        }
    };
    let mut text = sql.to_owned();
    for pattern in PATTERNS.iter() {
        if let Cow::Owned(changed) = pattern.replace_all(&text, blank) {
            text = changed;
        }
    }
    (text != sql).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_goes_and_code_stays() {
        for sql in [
            r#"f('https://mail.example', '{"Authorization": "Bearer zqxtrigger"}')"#,
            r#"f('{"api-key": "zqxzqxzqx="}')"#,
            "dblink_exec('host=billing user=app password=zqx!', 'select 1')",
            "dblink('postgres://app:zqx@db/shop')",
            "http_get('https://api.example/v1?page=1&access_token=zqxzqx')",
            "DECLARE service_token text := 'zqxzqxzqx';",
            "jsonb_build_object('apikey', 'zqx1zqxzqx')",
            "\"pgp_sym_encrypt\"(NEW.card, 'zqx zqx')",
            "DEFAULT 'sk_live_zqxzqxzqxzqxzqxzqx'",
        ] {
            let blanked = remove_secrets(sql).expect(sql);
            assert!(
                !blanked.contains("zqx") && blanked.contains(REMOVED),
                "{blanked}"
            );
        }
        for sql in [
            "UPDATE users SET password = crypt(new_password, 'bf') WHERE token = given_token",
            "EXECUTE 'UPDATE users SET password=$1'",
            r#"SELECT 'a' WHERE "token" = "other_token_column""#,
            "ARRAY['password', 'remember_token']",
            "WHERE token_type = 'refresh_token'",
            "format('host=%s password=%s', h, p) || 'Bearer ' || token",
        ] {
            assert_eq!(remove_secrets(sql), None, "{sql}");
        }
    }
}
