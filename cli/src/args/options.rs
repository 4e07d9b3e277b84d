//! Flags of job options, built from [`JobOption::ALL`].

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, ValueHint, value_parser};
use holdfast_client::v1;
use holdfast_types::{Fault, JobKind, JobOption, JobOptions, ValueKind};

use super::help::LEFT_OUT;
use crate::text_file::{read_document, read_mask};

/// The job options of a backup or of a new schedule.
pub(crate) type BackupOptionArgs = OptionArgs<false, false>;
/// The job options of a restore.
pub(crate) type RestoreOptionArgs = OptionArgs<true, false>;
/// Changes to the job options of a schedule. Switches take `true` or `false` here.
pub(crate) type AlterOptionArgs = OptionArgs<false, true>;

/// The job options on a command line.
#[derive(Debug, Clone, Default)]
pub struct OptionArgs<const RESTORE: bool, const ALTER: bool> {
    /// As a request carries them; `None` if no flag was given.
    pub wire: Option<v1::JobOptions>,
    pub parsed: JobOptions,
}

impl<const RESTORE: bool, const ALTER: bool> OptionArgs<RESTORE, ALTER> {
    fn options() -> impl Iterator<Item = &'static JobOption> {
        JobOption::of(if RESTORE {
            JobKind::Restore
        } else {
            JobKind::Backup
        })
    }

    /// Replaces the values of one option.
    pub(crate) fn set(&mut self, name: &str, values: &[String]) -> Result<(), Fault> {
        self.parsed.set(name, values)?;
        self.wire = v1::JobOptions::of(self.parsed.values());
        Ok(())
    }

    fn flag(option: &'static JobOption) -> Arg {
        let flag = Arg::new(option.name)
            .long(option.flag)
            .short_alias(option.short)
            .groups(ALTER.then_some("changes"))
            .help_heading(option.is_filter().then_some(LEFT_OUT));
        let mut help = option.help.to_owned();
        let flag = match option.kind() {
            ValueKind::Bool { .. } if ALTER => flag
                .value_name("true|false")
                .value_parser(value_parser!(bool)),
            ValueKind::Bool { .. } => flag.action(ArgAction::SetTrue),
            ValueKind::Patterns => {
                help += "; may be repeated";
                flag.value_name(option.value_name())
                    .action(ArgAction::Append)
            }
            ValueKind::Text if option.is_document() => flag
                .value_name(option.value_name())
                .value_hint(ValueHint::FilePath)
                .value_parser(move |path: &str| match path {
                    "" if ALTER => Ok(String::new()),
                    _ if option.name.ends_with("mask") => read_mask(path),
                    _ => read_document(path),
                }),
            ValueKind::Duration | ValueKind::Text => flag.value_name(option.value_name()),
        };
        if ALTER && !matches!(option.kind(), ValueKind::Bool { .. }) {
            help += "; replaces the old value, and an empty value restores the default";
        }
        flag.help(help)
    }

    fn values(option: &JobOption, matches: &ArgMatches) -> Option<Vec<String>> {
        let ValueKind::Bool { default } = option.kind() else {
            return Some(matches.get_many::<String>(option.name)?.cloned().collect());
        };
        let is_on = *matches.get_one::<bool>(option.name)?;
        (is_on || ALTER).then(|| vec![(is_on != default).to_string()])
    }
}

impl<const RESTORE: bool, const ALTER: bool> Args for OptionArgs<RESTORE, ALTER> {
    fn augment_args(command: Command) -> Command {
        command.args(Self::options().map(Self::flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const RESTORE: bool, const ALTER: bool> FromArgMatches for OptionArgs<RESTORE, ALTER> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given =
            Self::options().filter_map(|option| Some((option, Self::values(option, matches)?)));
        let wire = v1::JobOptions::of(given);
        match wire.clone().unwrap_or_default().read() {
            Ok(parsed) => Ok(Self { wire, parsed }),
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
    use crate::args::{Cli, Command};

    fn given(line: &str) -> Result<String, clap::Error> {
        let options = match Cli::read(line.split(' '))?.command {
            Command::Backup(arguments) => arguments.options.parsed,
            Command::Restore(arguments) => arguments.options.parsed,
            other => panic!("{other:?}"),
        };
        Ok(options.given().join(", "))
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
