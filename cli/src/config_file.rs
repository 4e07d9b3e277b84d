//! The TOML configuration file of `holdfast start`. Its keys are that command's flags as clap
//! defines them, so every new flag is also a new key.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Args, Command};
use holdfast_env::decode_text;
use holdfast_types::Fault;
use serde::Serialize;
use std::error::Error;
use std::ffi::OsString;
use std::fmt;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::args::{Cli, StartArgs};
use crate::typed_line;

/// The only flag that is not a key, because it names the file.
const CONFIG: &str = "config";
/// The curly quotation marks that word processors insert.
const CURLY: [char; 7] = ['“', '”', '„', '‘', '’', '«', '»'];

/// A configuration file.
#[derive(Debug)]
pub(crate) struct ConfigFile {
    settings: Vec<ConfigEntry>,
    /// The parse errors, ordered by line.
    errors: Vec<ConfigError>,
}

/// A key with its value.
#[derive(Debug)]
struct ConfigEntry {
    key: String,
    /// The argument's id.
    id: String,
    place: TextPosition,
    /// The equivalent command line arguments.
    arguments: Vec<String>,
}

/// An error in a configuration file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ConfigError {
    /// `None` if the error concerns the whole file.
    #[serde(flatten)]
    place: Option<TextPosition>,
    message: String,
}

/// A line and a character column, both counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct TextPosition {
    line: usize,
    column: usize,
}

impl TextPosition {
    /// Returns the position of a byte offset in `text`.
    fn of(text: &str, byte: usize) -> Self {
        let before = text.get(..byte).unwrap_or(text);
        let line = before.rsplit('\n').next().unwrap_or_default();
        Self {
            line: before.matches('\n').count() + 1,
            column: line.chars().count() + 1,
        }
    }
}

impl ConfigError {
    /// Creates an error that concerns the whole file.
    pub(crate) fn whole(message: String) -> Self {
        Self {
            place: None,
            message,
        }
    }

    /// Formats the error with its file and position, as compilers do.
    pub(crate) fn in_file(&self, file: &str) -> String {
        match self.place {
            Some(TextPosition { line, column }) => {
                format!("{file}:{line}:{column}: {}", self.message)
            }
            None => format!("{file}: {}", self.message),
        }
    }
}

impl ConfigFile {
    /// Reads a file. [`ConfigFile::complete`] reports the errors in it.
    pub(crate) fn read(path: &str) -> Result<Self, Fault> {
        let name = format!("the configuration file {path}");
        let bytes = crate::text_file::read_settings(path, &name)?;
        let directory = Path::new(path).parent().unwrap_or(Path::new(""));
        Ok(Self::parse(&decode_text(&name, bytes)?, directory))
    }

    /// Parses the text of a file. Relative paths in it are resolved against `directory`.
    fn parse(text: &str, directory: &Path) -> Self {
        let start = StartArgs::augment_args(Command::new("start"));
        let (table, broken) = DeTable::parse_recoverable(text);
        let broken = broken.into_iter().map(|error| {
            let place = TextPosition::of(text, error.span().map_or(0, |span| span.start));
            let line = text.lines().nth(place.line - 1).unwrap_or_default();
            let hint = if line.contains(CURLY) {
                ": write straight quotation marks"
            } else {
                ""
            };
            ConfigError {
                place: Some(place),
                message: format!("{}{hint}", error.message()),
            }
        });
        let mut errors: Vec<ConfigError> = broken.collect();
        let mut settings = Vec::new();
        for (key, start_of_key, value) in entries(table.get_ref(), "") {
            let read = match find(&start, &key) {
                Some(arg) => read_value(&start, arg, &key, value, directory)
                    .map(|arguments| (arg, arguments))
                    .map_err(|why| (value.span().start, format!("{key}: {why}"))),
                None => Err((start_of_key, unknown(&start, &key))),
            };
            match read {
                Ok((arg, arguments)) => settings.push(ConfigEntry {
                    key,
                    id: arg.get_id().as_str().to_owned(),
                    place: TextPosition::of(text, start_of_key),
                    arguments,
                }),
                Err((byte, message)) => errors.push(ConfigError {
                    place: Some(TextPosition::of(text, byte)),
                    message,
                }),
            }
        }
        // Keep one error per line, because a parse error causes meaningless follow-up errors.
        errors.sort_by_key(|error| error.place.map(|place| place.line));
        errors.dedup_by_key(|error| error.place.map(|place| place.line));
        settings.sort_by_key(|setting| setting.place);
        Self { settings, errors }
    }

    /// Merges the process's arguments with the file. The file is ignored for arguments that are
    /// given elsewhere, which `is_given` identifies by id.
    ///
    /// # Errors
    /// All errors and conflicts in the file. An error that is independent of the file exits the
    /// process, as clap does.
    pub(crate) fn complete(
        mut self,
        arguments: &[OsString],
        is_given: impl Fn(&str) -> bool,
    ) -> Result<Cli, Vec<ConfigError>> {
        if !self.errors.is_empty() {
            return Err(self.errors);
        }
        self.settings.retain(|setting| !is_given(&setting.id));
        let mut errors: Vec<ConfigError> = Vec::new();
        let mut exclusive: Vec<String> = Vec::new();
        loop {
            let error = match parse_with(arguments, &self.settings) {
                Ok(cli) if errors.is_empty() => return Ok(cli),
                Ok(_) => break,
                Err(error) => error,
            };
            let mut named = flags(&error, ContextKind::InvalidArg);
            named.extend(flags(&error, ContextKind::PriorArg));
            let mut settings = self.settings.iter();
            match error.kind() {
                ErrorKind::ArgumentConflict => {
                    // Blame the later of two mutually exclusive settings.
                    if let Some(index) = settings.rposition(|setting| named.contains(&setting.key))
                    {
                        let setting = self.settings.remove(index);
                        errors.push(self.conflict(&setting, &named));
                        exclusive.extend(named);
                        continue;
                    }
                }
                ErrorKind::MissingRequiredArgument => {
                    // The requirements of two mutually exclusive settings may not apply.
                    self.settings
                        .retain(|setting| !exclusive.contains(&setting.key));
                    errors.extend(unmet(arguments, &self.settings, &named));
                }
                _ => {}
            }
            if errors.is_empty() {
                typed_line::refuse(&error);
            }
            break;
        }
        errors.sort_by_key(|error| error.place);
        Err(errors)
    }

    /// Builds the error for a conflicting setting. `named` is one argument followed by those that
    /// it excludes, from the file or the flags.
    fn conflict(&self, setting: &ConfigEntry, named: &[String]) -> ConfigError {
        let others = match named {
            [one, excluded @ ..] if *one == setting.key => excluded,
            [one, ..] => std::slice::from_ref(one),
            [] => &[],
        };
        let name = |flag: &String| {
            if self.settings.iter().any(|setting| setting.key == *flag) {
                flag.clone()
            } else {
                format!("--{flag}")
            }
        };
        let others: Vec<String> = others.iter().map(name).collect();
        setting.error(format_args!("cannot be used with {}", others.join(" and ")))
    }
}

impl ConfigEntry {
    fn error(&self, what: impl fmt::Display) -> ConfigError {
        ConfigError {
            place: Some(self.place),
            message: format!("{} {what}", self.key),
        }
    }
}

/// Returns an error for each setting that requires one of the `missing` flags.
fn unmet(arguments: &[OsString], settings: &[ConfigEntry], missing: &[String]) -> Vec<ConfigError> {
    let lacks = |settings: &[ConfigEntry]| {
        let error = parse_with(arguments, settings).err();
        let flags = error.map(|error| flags(&error, ContextKind::InvalidArg));
        let mut flags = flags.unwrap_or_default();
        flags.retain(|flag| missing.contains(flag));
        flags
    };
    let without_file = lacks(&[]);
    let errors = settings.iter().filter_map(|setting| {
        let mut flags = lacks(std::slice::from_ref(setting));
        flags.retain(|flag| !without_file.contains(flag));
        let needs = format!("needs {}", flags.join(" and "));
        (!flags.is_empty()).then(|| setting.error(needs))
    });
    errors.collect()
}

fn parse_with(arguments: &[OsString], settings: &[ConfigEntry]) -> Result<Cli, clap::Error> {
    let of_file = settings.iter().flat_map(|setting| &setting.arguments);
    Cli::read(arguments.iter().cloned().chain(of_file.map(OsString::from)))
}

/// Returns the keys of a table with their offsets and values. Keys of nested tables are written as
/// `table.key`.
fn entries<'a, 'i>(
    table: &'a DeTable<'i>,
    before: &str,
) -> Vec<(String, usize, &'a Spanned<DeValue<'i>>)> {
    let all = table.iter().flat_map(|(key, value)| {
        let name = format!("{before}{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(table) if !table.is_empty() => entries(table, &format!("{name}.")),
            _ => vec![(name, key.span().start, value)],
        }
    });
    all.collect()
}

fn find<'a>(start: &'a Command, key: &str) -> Option<&'a Arg> {
    let mut all = start.get_arguments();
    all.find(|arg| key != CONFIG && arg.get_long() == Some(key))
}

fn unknown(start: &Command, key: &str) -> String {
    let flag = key.replace(['.', '_'], "-");
    let nearest = match find(start, &flag) {
        Some(_) => Some(flag),
        None => {
            let tried = ["start".to_owned(), format!("--{flag}")];
            let error = start.clone().try_get_matches_from(tried).err();
            let nearest = error.map(|error| flags(&error, ContextKind::SuggestedArg));
            let nearest = nearest.and_then(|mut flags| flags.pop());
            nearest.filter(|flag| find(start, flag).is_some())
        }
    };
    match nearest {
        Some(nearest) => format!("there is no key {key}: did you mean {nearest}?"),
        None => {
            format!("there is no key {key}: the keys are the flags of `holdfast start`, without --")
        }
    }
}

/// Converts a value to arguments, or returns why it is invalid for the key.
fn read_value(
    start: &Command,
    arg: &Arg,
    key: &str,
    value: &Spanned<DeValue<'_>>,
    directory: &Path,
) -> Result<Vec<String>, String> {
    let given = match (value.get_ref(), arg.get_action()) {
        (DeValue::Boolean(is_on), ArgAction::SetTrue) => {
            return Ok(is_on.then(|| format!("--{key}")).into_iter().collect());
        }
        (DeValue::Boolean(is_on), _) if takes_bool(arg) => {
            return Ok(vec![format!("--{key}={is_on}")]);
        }
        (_, ArgAction::SetTrue) => return Err("write true or false".to_owned()),
        (DeValue::Array(values), ArgAction::Append) => values.iter().collect(),
        _ => vec![value],
    };
    let mut arguments = Vec::new();
    for value in given {
        let text = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => number.to_string(),
            DeValue::Array(_) => return Err("write one value, not a list".to_owned()),
            _ => return Err("write a quoted string, or a number".to_owned()),
        };
        arguments.push(format!("--{key}={}", absolute(arg, text, directory)));
    }
    let tried = [&["start".to_owned()][..], arguments.as_slice()].concat();
    match start.clone().try_get_matches_from(tried) {
        Err(error) if !is_contradiction(&error) => Err(reason(&error)),
        _ => Ok(arguments),
    }
}

/// Returns whether a flag is written `--flag=true` or `--flag=false`.
fn takes_bool(arg: &Arg) -> bool {
    let names = arg.get_value_names().unwrap_or_default();
    names.iter().any(|name| name.as_str() == "BOOL")
}

/// Returns whether clap's error concerns several arguments rather than the value of one.
fn is_contradiction(error: &clap::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ArgumentConflict | ErrorKind::MissingRequiredArgument
    )
}

/// Returns the reason why clap rejects a value.
fn reason(error: &clap::Error) -> String {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let value = text(ContextKind::InvalidValue);
    match (error.source(), text(ContextKind::ValidValue).as_str()) {
        (Some(source), _) => format!("\"{value}\": {source}"),
        (None, "") => error.kind().to_string(),
        (None, valid) => format!("\"{value}\" is not one of {valid}"),
    }
}

/// Resolves the path in a value, if there is one, against the directory of the file.
fn absolute(arg: &Arg, value: String, directory: &Path) -> String {
    let names = arg.get_value_names().unwrap_or_default();
    let form = names.first().map_or("", |name| name.as_str());
    let from_here = |path: &str| directory.join(path).to_string_lossy().into_owned();
    // Leave a value without a path for clap to reject.
    let has_path = |path: &str| !path.is_empty() && !path.starts_with('@');
    match (form, value.split_once('=')) {
        ("DIR" | "FILE", _) if !value.is_empty() && value != "-" => from_here(&value),
        (form, Some((name, path))) if form.starts_with("NAME=DIR") && has_path(path) => {
            format!("{name}={}", from_here(path))
        }
        _ => value,
    }
}

/// Returns the flags in one context field of clap's error, without their dashes.
fn flags(error: &clap::Error, kind: ContextKind) -> Vec<String> {
    let texts = match error.get(kind) {
        Some(ContextValue::String(text)) => std::slice::from_ref(text),
        Some(ContextValue::Strings(texts)) => texts.as_slice(),
        _ => &[],
    };
    let flag = |text: &String| {
        let text = text.trim_start_matches('-');
        let end = text.find([' ', '=', '[']).unwrap_or(text.len());
        text[..end].to_owned()
    };
    texts.iter().map(flag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Command as CliCommand, NodeRole};
    use proptest::prelude::*;

    const EXAMPLE: &str = include_str!("../../packaging/holdfast.toml");

    fn read(text: &str) -> ConfigFile {
        ConfigFile::parse(text, Path::new("/etc/holdfast"))
    }

    /// Returns the arguments that `holdfast start` gets from these flags and a file with this text.
    fn start(text: &str, flags: &[&str]) -> Result<StartArgs, Vec<String>> {
        let arguments = ["holdfast", "start"].iter().chain(flags);
        let arguments: Vec<OsString> = arguments.map(OsString::from).collect();
        let is_given = |id: &str| flags.contains(&format!("--{}", id.replace('_', "-")).as_str());
        match read(text).complete(&arguments, is_given) {
            Ok(cli) => match cli.command {
                CliCommand::Start(arguments) => Ok(arguments),
                other => panic!("{other:?}"),
            },
            Err(errors) => Err(errors.iter().map(|error| error.in_file("f")).collect()),
        }
    }

    #[test]
    fn the_example_starts_a_single_node_and_has_every_key() {
        let arguments = start(EXAMPLE, &[]).expect("no errors");
        assert!(arguments.single);
        assert_eq!(arguments.data_dir.as_deref(), Some("/var/lib/holdfast"));
        // A key is written `#key = value`. Explanatory comments begin with a space.
        let is_key = |line: &str| line.starts_with(|letter: char| letter.is_ascii_lowercase());
        let lines = EXAMPLE.lines().map(|line| match line.strip_prefix('#') {
            Some(key) if is_key(key) => key,
            _ => line,
        });
        let file = read(&lines.collect::<Vec<_>>().join("\n"));
        assert!(file.errors.is_empty(), "{:?}", file.errors);
        let mut keys: Vec<&str> = file
            .settings
            .iter()
            .map(|setting| setting.key.as_str())
            .collect();
        keys.sort_unstable();
        let command = StartArgs::augment_args(Command::new("start"));
        let flags = command.get_arguments().filter_map(Arg::get_long);
        let mut flags: Vec<&str> = flags.filter(|flag| *flag != CONFIG).collect();
        flags.sort_unstable();
        assert_eq!(keys, flags, "packaging/holdfast.toml explains every flag");
    }

    #[test]
    fn values_are_those_of_the_flags() {
        let text = "role = \"worker\"\r\nworker-id = 'w7'\nslots = 12\nkey-file = \"cluster.key\"\n\
                    join = [\"a:1\", \"b:2\"]\nlog-json = true\nsingle = false\nmvcc = \"bank=data/bank@h:1\"\n\
                    work-dir = \"/tmp/w\"\nlocality = \"region=eu\"";
        let read = start(text, &[]).expect("no errors");
        assert_eq!((read.role, read.slots), (NodeRole::Worker, 12));
        assert_eq!(read.join, ["a:1", "b:2"]);
        assert!(read.log_json && !read.single);
        assert_eq!(read.key_file.as_deref(), Some("/etc/holdfast/cluster.key"));
        assert_eq!(read.work_dir.as_deref(), Some("/tmp/w"));
        assert_eq!(read.mvcc[0].directory, "/etc/holdfast/data/bank");
        assert_eq!(read.locality.to_string(), "region=eu");
        let read = start(text, &["--slots", "3", "--join", "c:3"]).expect("no errors");
        assert_eq!((read.slots, read.join.len()), (3, 1), "flags win");
    }

    #[test]
    fn errors_have_a_position_and_a_hint() {
        for (text, expected) in [
            (
                "\nslot = 3",
                "f:2:1: there is no key slot: did you mean slots?",
            ),
            (
                "data_dir = \"d\"",
                "f:1:1: there is no key data_dir: did you mean data-dir?",
            ),
            (
                "[sql]\naddr = \"h:1\"",
                "f:2:1: there is no key sql.addr: did you mean sql-addr?",
            ),
            (
                "config = \"other.toml\"",
                "f:1:1: there is no key config: the keys are the flags of `holdfast start`, without --",
            ),
            ("slots = 0", "f:1:9: slots: \"0\": 0 is not in 1..=1024"),
            (
                "  slots = [1]",
                "f:1:11: slots: write one value, not a list",
            ),
            ("single = \"yes\"", "f:1:10: single: write true or false"),
            (
                "role = \"boss\"",
                "f:1:8: role: \"boss\" is not one of coordinator, worker, both",
            ),
            (
                "listen = 2026-12-22",
                "f:1:10: listen: write a quoted string, or a number",
            ),
            (
                "single = true\nnode-id = 2",
                "f:2:1: node-id cannot be used with single",
            ),
            ("role = \"worker\"", "f:1:1: role needs worker-id"),
            (
                "mvcc = \"bank=\"",
                "f:1:8: mvcc: \"bank=\": the directory is missing: write NAME=DIR[@HOST:PORT]",
            ),
        ] {
            assert_eq!(start(text, &[]).expect_err(text), [expected], "{text}");
        }
        let contradicting = start("single = true", &["--node-id", "2"]).expect_err("two ways");
        assert_eq!(
            contradicting,
            ["f:1:1: single cannot be used with --node-id"]
        );
        let three = start("single = true\nrole = \"both\"\njoin = \"h:1\"", &[]);
        assert_eq!(
            three.expect_err("two conflicts"),
            [
                "f:2:1: role cannot be used with single",
                "f:3:1: join cannot be used with single"
            ]
        );
        let unmet = start("sql-key = \"k\"\nsql-cert = \"c\"", &[]).expect_err("no address");
        assert_eq!(
            unmet,
            [
                "f:1:1: sql-key needs sql-addr",
                "f:2:1: sql-cert needs sql-addr"
            ]
        );
        let curly = start("data-dir = \u{201c}d\u{201d}", &[]).expect_err("no quotation marks");
        assert!(
            curly[0].starts_with("f:1:") && curly[0].ends_with("write straight quotation marks")
        );
    }

    #[test]
    fn all_errors_are_told_at_once() {
        let text = "slots = 0\nlisten = \"h:1\"\nlisten = \"h:2\"\nsingel = true\nadvertise = ,\nnode-id = -1";
        let errors = start(text, &[]).expect_err("five");
        let lines = errors.iter().map(|error| error.split(':').nth(1));
        let lines: Vec<&str> = lines.flatten().collect();
        assert_eq!(lines, ["1", "3", "4", "5", "6"], "{errors:?}");
        let text =
            "sql-allow-plaintext = true\nsql-trust-loopback = true\nsingle = true\njoin = \"a:1\"";
        assert_eq!(start(text, &[]).expect_err("three").len(), 3);
    }

    fn broken_example() -> impl Strategy<Value = String> {
        let line = proptest::sample::select(EXAMPLE.lines().collect::<Vec<_>>());
        let line = (line, "\\PC{0,12}", 0..30_usize).prop_map(|(line, noise, at)| {
            let line = line.trim_start_matches('#').chars();
            let before: String = line.clone().take(at).collect();
            format!("{before}{noise}{}", line.skip(at).collect::<String>())
        });
        proptest::collection::vec(line, 0..6).prop_map(|lines| lines.join("\n"))
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "\\PC{0,60}", example in broken_example()) {
            read(&text);
            read(&example);
        }
    }
}
