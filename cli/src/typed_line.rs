//! The command line of this process, as it may be shown: without secrets, and quoted for the shell.

use holdfast_collection::CollectionUri;
use holdfast_postgres::dsn::connection_string;
use std::io::{Write, stderr};

use crate::server_address::is_server_address;

/// The name of the program, however it was called.
const PROGRAM: &str = "holdfast";

/// The option whose value is a password.
const PASSWORD: &str = "--password";

/// The option of an incremental; what it appends to comes after `=`.
const APPEND: &str = "--append";

/// Settings of a server's address that are secret.
const SECRETS: [&str; 5] = [
    "password",
    "sslpassword",
    "oauth_client_secret",
    "scram_client_key",
    "scram_server_key",
];

/// The words that were typed after the program's name.
fn typed() -> Vec<String> {
    let words = std::env::args_os().skip(1);
    words
        .map(|word| word.to_string_lossy().into_owned())
        .collect()
}

/// Says what is wrong with the command line, or what was asked of it (`--help`), and ends the process as clap would.
pub(crate) fn refuse(error: &clap::Error) -> ! {
    let plain = error.to_string();
    let shown = without_words(&plain, &typed());
    // A reader that went away is no error.
    let _ = match shown == plain {
        // With colours.
        true => error.print(),
        false => write!(stderr().lock(), "{shown}"),
    };
    std::process::exit(error.exit_code())
}

/// A text that may repeat some of these words, without the secrets in them.
fn without_words(text: &str, words: &[String]) -> String {
    let mut shown = text.to_owned();
    for word in words {
        // Of an option the value may be repeated alone.
        let value = word.split_once('=').map_or("", |(_, value)| value);
        for part in [word.as_str(), value] {
            let safe = without_secrets(part);
            if safe != part {
                shown = shown.replace(part, &safe);
            }
        }
    }
    shown
}

/// A word of a command line as it may be shown: without the passwords, keys and tokens of an address in it.
pub(crate) fn without_secrets(word: &str) -> String {
    // `--to=postgres://…`
    if word.starts_with("--")
        && let Some((option, value)) = word.split_once('=')
    {
        return format!("{option}={}", without_secrets(value));
    }
    if word.starts_with(holdfast_client::TOKEN_PREFIX) {
        return "…".to_owned();
    }
    if let Ok(uri) = word.parse::<CollectionUri>() {
        return match uri.secrets().next() {
            Some(_) => uri.redacted(),
            None => word.to_owned(),
        };
    }
    if is_server_address(word)
        && let Ok(mut settings) = connection_string::parse(word.trim())
    {
        let count = settings.len();
        settings.retain(|name, _| !SECRETS.contains(&name.as_str()));
        return match settings.len() == count {
            true => word.to_owned(),
            false => connection_string::url(&settings),
        };
    }
    // What cannot be read may have its secrets anywhere.
    match word.split_once("://") {
        Some((scheme, rest)) => {
            let credentials = rest.rsplit_once('@').map(|(before, _)| before);
            match (credentials, rest.split_once('?')) {
                (Some(credentials), _) if credentials.contains(':') => format!("{scheme}://…"),
                (_, Some((place, _))) => format!("{scheme}://{place}?…"),
                (_, None) => word.to_owned(),
            }
        }
        None if word.contains("password") && word.contains('=') => "…".to_owned(),
        None => word.to_owned(),
    }
}

/// Words as a shell takes them.
pub(crate) fn quoted<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    // Nothing that was typed, or names a file or a database, holds a zero byte.
    shlex::try_join(words).unwrap_or_default()
}

/// A command of this program, to be typed.
pub(crate) fn command<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    quoted(std::iter::once(PROGRAM).chain(words))
}

/// The command that was typed, with more words at its end.
pub(crate) fn again(more: &[&str]) -> String {
    again_of(&typed(), None, more)
}

/// The command that was typed, with `FROM` before its collection.
pub(crate) fn again_from(collection: &str) -> String {
    again_of(&typed(), Some(collection), &[])
}

/// The command that was typed for an incremental, as that for a full backup which one can follow.
pub(crate) fn again_as_start() -> String {
    start_of(&typed())
}

fn start_of(typed: &[String]) -> String {
    let others = typed.iter();
    let others = others.filter(|word| word.split('=').next() != Some(APPEND));
    let others: Vec<String> = others.cloned().collect();
    again_of(&others, None, &["--start-chain"])
}

fn again_of(typed: &[String], mut collection: Option<&str>, more: &[&str]) -> String {
    let mut words = Vec::with_capacity(typed.len() + 1);
    let mut rest = typed.iter();
    while let Some(word) = rest.next() {
        if word == PASSWORD {
            rest.next();
            continue;
        }
        if word
            .split_once('=')
            .is_some_and(|(name, _)| name == PASSWORD)
        {
            continue;
        }
        if collection == Some(word.as_str()) {
            words.push("FROM".to_owned());
            collection = None;
        }
        words.push(without_secrets(word));
    }
    command(words.iter().map(String::as_str).chain(more.iter().copied()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_quoted_and_hold_no_secrets() {
        let typed = [
            "restore",
            "/backups/my shop",
            "--password=s3cret",
            "--to",
            "postgres://u:s3cret@h/d",
            "--password",
            "s3cret",
        ];
        let typed = typed.map(str::to_owned);
        assert_eq!(
            again_of(&typed, None, &["--database", "it's"]),
            r#"holdfast restore '/backups/my shop' --to postgres://u@h/d --database "it's""#
        );
        assert_eq!(
            again_of(&typed, Some("/backups/my shop"), &[]),
            "holdfast restore FROM '/backups/my shop' --to postgres://u@h/d"
        );
    }

    #[test]
    fn an_incremental_becomes_the_full_that_it_needs() {
        for append in ["--append", "--append=2026/11/23-190800.00"] {
            let typed = ["backup", "postgres://u@h/d", "INTO", "/b", append];
            assert_eq!(
                start_of(&typed.map(str::to_owned)),
                "holdfast backup postgres://u@h/d INTO /b --start-chain"
            );
        }
    }

    #[test]
    fn secrets_are_not_shown() {
        for (word, shown) in [
            ("postgres://u:s3cret@h/d", "postgres://u@h/d"),
            ("--to=postgres://u:s3cret@h/d", "--to=postgres://u@h/d"),
            ("host=h password=s3cret dbname=d", "postgres://h/d"),
            ("--to=host=h password=s3cret", "--to=postgres://h"),
            ("postgres://u:s3cret@h:x:y/d", "postgres://…"),
            ("hots=h password=s3cret", "…"),
            ("-dhost=h password=s3cret", "…"),
            ("m1=postgres://u:s3cret@h/d", "m1=postgres://…"),
            ("http://u:s3?cret@h/d", "http://…"),
            ("--into=s3://b/x?KEY=s3cret", "--into=s3://b/x?…"),
            ("aws:///k?AWS_SECRET_ACCESS_KEY=s3cret", "aws:///k?…"),
        ] {
            assert_eq!(without_secrets(word), shown);
        }
        let store = "s3://b/x?AWS_ACCESS_KEY_ID=id&AWS_SECRET_ACCESS_KEY=s3cret";
        assert!(!without_secrets(store).contains("s3cret"));
    }

    #[test]
    fn what_holds_no_secret_stays_as_it_was_typed() {
        for word in [
            "service=west dbname=x",
            "postgresql://u@h/d?sslmode=require",
            "s3://b/x?AUTH=implicit",
            "file:///backups/a:b@c",
            "/backups/password",
            "--database=shop",
            "region=eu",
            "m1=a:1@region=eu",
        ] {
            assert_eq!(without_secrets(word), word);
        }
    }

    #[test]
    fn errors_repeat_no_secrets() {
        let words = ["postgres://u:s3cret@h/d", "--streams=postgres://u:s3cret@h"];
        let error = "unexpected argument 'postgres://u:s3cret@h/d' found";
        assert_eq!(
            without_words(error, &words.map(str::to_owned)),
            "unexpected argument 'postgres://u@h/d' found"
        );
        let error = "invalid value 'postgres://u:s3cret@h' for '--streams <N>'";
        assert_eq!(
            without_words(error, &words.map(str::to_owned)),
            "invalid value 'postgres://u@h' for '--streams <N>'"
        );
    }
}
