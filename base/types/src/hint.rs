//! The parts of a hint, which each front end words in its own syntax.
//!
//! The ledger and the released protocol hold a hint as one text, in the syntax of the command line.
//! [`split_hint`] is the only code that knows this encoding:
//!
//! * A command starts with `holdfast`. It stands in backticks, or runs to the end of its clause.
//! * An option is a `--flag`, or a name with an underscore.

/// A part of a hint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HintPart<'a> {
    /// Words that every front end shows as they are.
    Text(&'a str),
    /// A command to run.
    Command(HintCommand<'a>),
    /// A name that may be an option. Front ends that do not have the option show it as written.
    Option {
        /// The name with underscores, and without leading dashes.
        name: String,
        /// The name as the hint spells it.
        written: &'a str,
    },
}

/// A command that a hint suggests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HintCommand<'a> {
    /// What it does, or `None` if only the command line can do it.
    pub action: Option<HintAction>,
    /// What follows the action's words.
    pub arguments: &'a str,
    /// The whole command, with its backticks if it has any.
    pub written: &'a str,
}

impl<'a> HintCommand<'a> {
    fn parse(written: &'a str) -> Self {
        let words = written.trim_matches('`').trim_start_matches(PROGRAM);
        let known = ACTIONS.iter().find_map(|(name, action)| {
            let rest = words.strip_prefix(name)?;
            (rest.is_empty() || rest.starts_with(' ')).then_some((*action, rest.trim_start()))
        });
        Self {
            action: known.map(|(action, _)| action),
            arguments: known.map_or(words, |(_, arguments)| arguments),
            written,
        }
    }

    /// Returns the id of the job, schedule or hold that ends the command.
    #[must_use]
    pub fn id(&self) -> Option<u64> {
        self.arguments.rsplit(' ').next()?.parse().ok()
    }
}

/// What a suggested command does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "`ACTIONS` gives the command of each")]
pub enum HintAction {
    AddCoordinator,
    AllowStore,
    AlterConnection,
    AlterSchedule,
    CheckSource,
    CreateSchedule,
    DropHold,
    GrantRole,
    ListBackups,
    ListConnections,
    ListHolds,
    ListJobs,
    ListRoles,
    ListSchedules,
    ListSources,
    ListStores,
    ListTokens,
    ListUsers,
    OpenJob,
    OpenSchedule,
    RemoveWorker,
    ResumeSchedule,
    SetPassword,
    ShowBackup,
    ShowCluster,
    StartProcess,
    VerifyBackup,
}

const PROGRAM: &str = "holdfast ";

/// The commands, without the program's name. The first one that matches counts. Stored hints may
/// have the spellings of earlier releases.
const ACTIONS: [(&str, HintAction); 31] = [
    ("backups list", HintAction::ListBackups),
    ("backups show", HintAction::ShowBackup),
    ("connection update", HintAction::AlterConnection),
    ("connection alter", HintAction::AlterConnection),
    ("connection show", HintAction::ListConnections),
    ("hold remove", HintAction::DropHold),
    ("hold drop", HintAction::DropHold),
    ("hold list", HintAction::ListHolds),
    ("job list", HintAction::ListJobs),
    ("job", HintAction::OpenJob),
    ("member add", HintAction::AddCoordinator),
    ("role grant", HintAction::GrantRole),
    ("role list", HintAction::ListRoles),
    ("schedule update", HintAction::AlterSchedule),
    ("schedule alter", HintAction::AlterSchedule),
    ("schedule add", HintAction::CreateSchedule),
    ("schedule create", HintAction::CreateSchedule),
    ("schedule list", HintAction::ListSchedules),
    ("schedule resume", HintAction::ResumeSchedule),
    ("schedule", HintAction::OpenSchedule),
    ("source check", HintAction::CheckSource),
    ("source list", HintAction::ListSources),
    ("start", HintAction::StartProcess),
    ("status", HintAction::ShowCluster),
    ("store allow", HintAction::AllowStore),
    ("store list", HintAction::ListStores),
    ("token list", HintAction::ListTokens),
    ("user list", HintAction::ListUsers),
    ("user password", HintAction::SetPassword),
    ("verify", HintAction::VerifyBackup),
    ("worker remove", HintAction::RemoveWorker),
];

impl<'a> HintPart<'a> {
    /// Returns the part as the hint spells it.
    #[must_use]
    pub fn written(&self) -> &'a str {
        match *self {
            Self::Text(written)
            | Self::Command(HintCommand { written, .. })
            | Self::Option { written, .. } => written,
        }
    }
}

/// Splits a hint into its parts. Each word of text is a part of its own.
pub fn split_hint(mut hint: &str) -> impl Iterator<Item = HintPart<'_>> {
    std::iter::from_fn(move || {
        let part = read_part(hint)?;
        hint = hint.get(part.written().len()..)?;
        Some(part)
    })
}

fn read_part(hint: &str) -> Option<HintPart<'_>> {
    let first = hint.chars().next()?;
    let until = |end: Option<usize>| hint.get(..end.unwrap_or(hint.len()));
    if let Some(quoted) = hint.strip_prefix('`') {
        let written = until(quoted.find('`').map(|end| end + 2))?;
        return Some(if quoted.starts_with(PROGRAM) {
            HintPart::Command(HintCommand::parse(written))
        } else {
            HintPart::Text(written)
        });
    }
    if hint.starts_with(PROGRAM) {
        let written = until(hint.find([';', ',']))?;
        return Some(HintPart::Command(HintCommand::parse(written)));
    }
    let is_of_word = |letter: char| letter.is_alphanumeric() || "_-:./".contains(letter);
    let word = until(hint.find(|letter| !is_of_word(letter)))?.trim_end_matches([':', '.']);
    let name = word.trim_start_matches("--");
    let is_name = |letter: char| letter.is_ascii_lowercase() || "_-".contains(letter);
    Some(if word.is_empty() {
        HintPart::Text(until(Some(first.len_utf8()))?)
    } else if (name != word || name.contains('_')) && name.chars().all(is_name) {
        HintPart::Option {
            name: name.replace('-', "_"),
            written: word,
        }
    } else {
        HintPart::Text(word)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn commands_and_options_are_told_from_text() {
        let hint = "run `holdfast hold drop 7 --force`, use into_db or --no-owner: holdfast job show 9; `a_b`";
        let found: Vec<_> = split_hint(hint)
            .filter_map(|part| match part {
                HintPart::Text(_) => None,
                HintPart::Command(command) => {
                    Some(format!("{:?} {}", command.action?, command.arguments))
                }
                HintPart::Option { name, .. } => Some(name),
            })
            .collect();
        assert_eq!(
            found,
            [
                "DropHold 7 --force",
                "into_db",
                "no_owner",
                "OpenJob show 9"
            ]
        );
    }

    proptest! {
        #[test]
        fn the_parts_make_up_the_hint(hint in "(holdfast |--|[`_ ;:.aé])*") {
            let joined: String = split_hint(&hint).map(|part| part.written()).collect();
            prop_assert_eq!(joined, hint);
        }
    }
}
