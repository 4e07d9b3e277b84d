//! Keeps the kinds of notes and errors from coordinators of the release before, which cannot decode all.

use holdfast_types::RunResult;

use crate::command::{Action, ReportBody};
use crate::keep::LastExpiry;
use crate::restore_test::RestoreTestChange;

impl Action {
    /// Removes all kinds, and keeps the texts. A [new](Self::is_new) command needs no arm here.
    pub fn remove_kinds(&mut self) {
        match self {
            Self::Batch(actions) => actions.iter_mut().for_each(Self::remove_kinds),
            Self::Reports { reports } => {
                for report in reports {
                    report.body.remove_kinds();
                }
            }
            Self::FailJob { fault, .. }
            | Self::JobWaits { fault, .. }
            | Self::ExpiryBegun {
                result: LastExpiry::Refused(fault),
                ..
            }
            | Self::RestoreTest {
                change:
                    RestoreTestChange::Fire {
                        error: Some(fault), ..
                    },
                ..
            } => fault.kind = None,
            Self::FireSchedule { result, .. } => {
                if let RunResult::Refused(fault) = result.as_mut() {
                    fault.kind = None;
                }
            }
            _ => {}
        }
    }
}

impl ReportBody {
    fn remove_kinds(&mut self) {
        match self {
            Self::Notes { kinds, .. } => kinds.clear(),
            Self::Failed { fault } | Self::FailedBy { fault, .. } => fault.kind = None,
            Self::Collected(report) => report.error_kind = None,
            _ => {}
        }
    }
}
