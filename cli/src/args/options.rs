//! The flags of a job's options, made from their declarations.

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, ValueHint, value_parser};
use holdfast_client::v1;
use holdfast_types::{JobOption, Options, ValueKind};

use super::help::LEFT_OUT;
use crate::text_file::{read_document, read_mask};

/// The options on a command line. With `ALTER` they are changes: a switch takes `true` or `false`, and an empty
/// value restores the default.
#[derive(Debug, Clone, Default)]
pub struct OptionArgs<T, const ALTER: bool = false> {
    pub parsed: T,
    /// The options as they were typed.
    typed: Option<v1::JobOptions>,
}

impl<T: Options, const ALTER: bool> OptionArgs<T, ALTER> {
    /// Returns the options as a request carries them.
    pub(crate) fn wire(&self) -> Option<v1::JobOptions> {
        if ALTER {
            self.typed.clone()
        } else {
            v1::JobOptions::of(&self.parsed)
        }
    }

    fn flag(option: JobOption) -> Arg {
        let flag = Arg::new(option.name)
            .long(option.flag())
            .short_alias(option.short)
            .groups(ALTER.then_some("changes"))
            .help_heading(option.is_filter.then_some(LEFT_OUT));
        let mut help = option.help.to_owned();
        let flag = match option.kind {
            ValueKind::Bool { .. } if ALTER => flag
                .value_name("true|false")
                .value_parser(value_parser!(bool)),
            ValueKind::Bool { .. } => flag.action(ArgAction::SetTrue),
            ValueKind::Texts => {
                help += "; may be repeated";
                flag.value_name(option.value_name).action(ArgAction::Append)
            }
            ValueKind::Document => flag
                .value_name(option.value_name)
                .value_hint(ValueHint::FilePath)
                .value_parser(move |path: &str| match path {
                    "" if ALTER => Ok(String::new()),
                    _ if option.name.ends_with("mask") => read_mask(path),
                    _ => read_document(path),
                }),
            ValueKind::Duration | ValueKind::Text => flag.value_name(option.value_name),
        };
        if ALTER && !matches!(option.kind, ValueKind::Bool { .. }) {
            help += "; replaces the old value, and an empty value restores the default";
        }
        flag.help(help)
    }

    fn values(option: &JobOption, matches: &ArgMatches) -> Option<Vec<String>> {
        let ValueKind::Bool { default } = option.kind else {
            return Some(matches.get_many::<String>(option.name)?.cloned().collect());
        };
        let is_on = *matches.get_one::<bool>(option.name)?;
        (is_on || ALTER).then(|| vec![(is_on != default).to_string()])
    }
}

impl<T: Options, const ALTER: bool> Args for OptionArgs<T, ALTER> {
    fn augment_args(command: Command) -> Command {
        command.args(T::list().into_iter().map(Self::flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<T: Options, const ALTER: bool> FromArgMatches for OptionArgs<T, ALTER> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = T::list()
            .into_iter()
            .filter_map(|option| Some((option.name, Self::values(&option, matches)?)));
        let typed = v1::JobOptions::of_texts(given);
        match v1::JobOptions::read(typed.as_ref()) {
            Ok(parsed) => Ok(Self { parsed, typed }),
            Err(fault) => Err(clap::Error::raw(ErrorKind::ValueValidation, fault)),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::Options;

    use crate::args::{Cli, Command};

    fn given(line: &str) -> Result<String, clap::Error> {
        let options = match Cli::read(line.split(' '))?.command {
            Command::Backup(arguments) => arguments.options.parsed.given(),
            Command::Restore(arguments) => arguments.options.parsed.given(),
            other => panic!("{other:?}"),
        };
        Ok(options.join(", "))
    }

    #[test]
    fn flags_become_options() {
        for (line, expected) in [
            ("holdfast backup s INTO /b", ""),
            (
                "holdfast backup s INTO /b --description v2",
                "description = 'v2'",
            ),
            (
                "holdfast backup s INTO /b --no-globals -T a --exclude-table b --strict",
                "strict, exclude_tables = ('a', 'b'), globals = false",
            ),
            (
                "holdfast restore /b --globals-only --give-up-after 120min",
                "globals_only, give_up_after = '2h'",
            ),
        ] {
            assert_eq!(given(line).expect(line), expected);
        }
    }

    #[test]
    fn illegal_options_are_usage_errors() {
        for line in [
            "holdfast backup s INTO /b --globals-only",
            "holdfast backup s INTO /b --give-up-after soon",
            "holdfast backup s INTO /b --description a\nb",
            "holdfast restore /b --description v2",
            "holdfast restore /b --globals-only --no-globals",
            "holdfast restore /b --globals-only --database d",
        ] {
            assert_eq!(given(line).expect_err(line).exit_code(), 2);
        }
    }
}
