//! Exit codes. `docs/reference/COMMANDS.md` lists them; scripts rely on them.

use holdfast_client::Level;
use holdfast_types::{ErrorCode, Fault, FaultKind};
use std::process::ExitCode;

/// The exit code of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Success.
    Ok = 0,
    /// The job or the command failed.
    Failed = 1,
    /// The arguments are invalid. clap also exits with this code.
    Usage = 2,
    /// The named object does not exist.
    NotFound = 3,
    /// The request is valid, but the current state or the rules of chains forbid it.
    Precondition = 4,
    /// No server was reachable, or the outcome is unknown. A retry may succeed.
    Unavailable = 5,
    /// Stored bytes are damaged.
    Corrupted = 6,
    /// A disk or store is full.
    StorageFull = 7,
    /// The job succeeded but something is missing, or `holdfast health` found something that needs
    /// attention.
    Problems = 8,
    /// The caller is not authenticated, or lacks a right.
    Denied = 9,
    /// Ctrl-C while waiting for a job. The job continues.
    Interrupted = 130,
}

impl Exit {
    /// Returns the exit code for an error.
    pub fn of(fault: &Fault) -> Self {
        match fault.code {
            ErrorCode::InvalidArgument => Self::Usage,
            ErrorCode::NotFound => Self::NotFound,
            ErrorCode::AlreadyExists
            | ErrorCode::FailedPrecondition
            | ErrorCode::ChainRule
            | ErrorCode::NotCovered
            | ErrorCode::HistoryGone
            | ErrorCode::WrongCluster
            | ErrorCode::StaleEpoch => Self::Precondition,
            ErrorCode::NoLeader
            | ErrorCode::Unknown
            | ErrorCode::Unavailable
            | ErrorCode::ResourceExhausted
            | ErrorCode::DeadlineExceeded => Self::Unavailable,
            ErrorCode::Unauthenticated | ErrorCode::PermissionDenied => Self::Denied,
            ErrorCode::Corrupted => Self::Corrupted,
            ErrorCode::StorageFull => Self::StorageFull,
            _ => Self::Failed,
        }
    }

    /// Returns the exit code that Nagios and similar tools expect of a plugin: 0 OK, 1 WARNING, 2
    /// CRITICAL.
    pub(crate) fn of_plugin(worst: Option<Level>) -> Self {
        match worst {
            None => Self::Ok,
            Some(Level::Warning) => Self::Failed,
            Some(Level::Critical) => Self::Usage,
        }
    }

    /// Returns the exit code for a job that ended with this error. Corruption, full storage, shortfalls and the
    /// rules for chains and times keep their own codes. All other errors map to a failed job.
    pub fn of_job(fault: &Fault) -> Self {
        match fault.code {
            ErrorCode::Corrupted
            | ErrorCode::StorageFull
            | ErrorCode::ChainRule
            | ErrorCode::NotCovered
            | ErrorCode::HistoryGone => Self::of(fault),
            _ if matches!(fault.find_kind(), Some(FaultKind::Shortfalls { .. })) => {
                Self::Precondition
            }
            _ => Self::Failed,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_its_exit() {
        for code in ErrorCode::ALL {
            let exit = Exit::of(&Fault::new(code, "x"));
            assert_ne!(exit, Exit::Ok, "{code:?}");
            assert_eq!(
                matches!(exit, Exit::Unavailable | Exit::StorageFull),
                code.is_retryable(),
                "{code:?}: worth another try, or not"
            );
        }
    }

    #[test]
    fn the_manual_has_every_error_code_with_its_exit() {
        let errors = include_str!("../../docs/reference/ERRORS.md");
        let commands = include_str!("../../docs/reference/COMMANDS.md");
        for code in ErrorCode::ALL {
            let name = code.as_str();
            assert!(errors.contains(&format!("\n## {name}\n")), "{name}");
            let exit = Exit::of(&Fault::new(code, "x")) as u8;
            assert!(commands.contains(&format!("\n| {exit} | ")), "{exit}");
        }
    }

    #[test]
    fn plugins_have_the_exit_codes_that_are_expected_of_them() {
        let code = |worst| Exit::of_plugin(worst) as u8;
        assert_eq!(code(None), 0);
        assert_eq!(code(Some(Level::Warning)), 1);
        assert_eq!(code(Some(Level::Critical)), 2);
    }

    #[test]
    fn a_failed_job_tells_of_its_data() {
        let job = |code| Exit::of_job(&Fault::new(code, "x"));
        assert_eq!(job(ErrorCode::Corrupted), Exit::Corrupted);
        assert_eq!(job(ErrorCode::HistoryGone), Exit::Precondition);
        assert_eq!(job(ErrorCode::NotFound), Exit::Failed);
    }
}
