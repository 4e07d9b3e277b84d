//! Formats this process's command line for display: without secrets, and quoted for the shell.

use holdfast_collection::CollectionUri;
use holdfast_postgres_local::server_address::{
    connection_string, is_server_address, translate_address,
};
use std::io::{Write, stderr};

/// The displayed program name, regardless of how the program was invoked.
const PROGRAM: &str = "holdfast";

/// The option whose value is a password.
const PASSWORD: &str = "--password";

/// The option for an incremental. The chain to append to follows `=`.
const APPEND: &str = "--append";

/// The secret settings of a server address.
const SECRETS: [&str; 5] = [
    "password",
    "sslpassword",
    "oauth_client_secret",
    "scram_client_key",
    "scram_server_key",
];

/// Returns the arguments after the program name.
fn typed() -> Vec<String> {
    let words = std::env::args_os().skip(1);
    words
        .map(|word| word.to_string_lossy().into_owned())
        .collect()
}

/// Prints a command line error, or the requested text such as `--help`, and exits as clap would.
pub(crate) fn refuse(error: &clap::Error) -> ! {
    let plain = error.to_string();
    let shown = without_words(&plain, &typed());
    // A closed pipe is not an error.
    let _ = if shown == plain {
        // With colours.
        error.print()
    } else {
        write!(stderr().lock(), "{shown}")
    };
    std::process::exit(error.exit_code())
}

/// Redacts the secrets of `words` wherever `text` repeats them.
fn without_words(text: &str, words: &[String]) -> String {
    let mut shown = text.to_owned();
    for word in words {
        // The text may repeat an option's value on its own.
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

/// Removes the passwords, keys and tokens of an address from a command line word.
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
        && let Ok(mut settings) = connection_string::parse(translate_address(word).trim())
    {
        let count = settings.len();
        settings.retain(|name, _| !SECRETS.contains(&name.as_str()));
        return if settings.len() == count {
            word.to_owned()
        } else {
            connection_string::url(&settings)
        };
    }
    // An unparsable word may have secrets anywhere.
    match word.split_once("://") {
        Some((scheme, rest)) => {
            let credentials = rest.rsplit_once('@').map(|(before, _)| before);
            match (credentials, rest.split_once('?')) {
                (Some(credentials), _) if credentials.contains(':') => format!("{scheme}://…"),
                (_, Some((place, _))) => format!("{scheme}://{place}?…"),
                (_, None) => word.to_owned(),
            }
        }
        None if word.to_ascii_lowercase().contains("password") && word.contains('=') => {
            "…".to_owned()
        }
        None => word.to_owned(),
    }
}

/// Joins words with shell quoting.
pub(crate) fn quoted<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    // This fails only on a zero byte, which no argument, file name or database name contains.
    shlex::try_join(words).unwrap_or_default()
}

/// Formats a command of this program for the user to type.
pub(crate) fn command<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    quoted(std::iter::once(PROGRAM).chain(words))
}

/// Returns the typed command with `more` appended.
pub(crate) fn again(more: &[&str]) -> String {
    again_of(&typed(), None, more)
}

/// Returns the typed command with `FROM` before its collection.
pub(crate) fn again_from(collection: &str, named_database: Option<&str>) -> String {
    let mut typed = typed();
    if let Some(database) = named_database {
        for word in &mut typed {
            *word = name_maintenance_database(word, database);
        }
    }
    again_of(&typed, Some(collection), &[])
}

/// Makes a server's address name `postgres` in place of `database`. Returns any other word as it is.
fn name_maintenance_database(word: &str, database: &str) -> String {
    let (address, parameters) = word.split_at(word.find('?').unwrap_or(word.len()));
    match address.strip_suffix(&format!("/{database}")) {
        Some(server) if is_server_address(server) && server.contains("://") => {
            format!("{server}/postgres{parameters}")
        }
        _ => word.replace(&format!("dbname={database}"), "dbname=postgres"),
    }
}

/// Rewrites the typed command for an incremental into one for a full backup that starts a chain.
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
