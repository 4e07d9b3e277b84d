//! Decides what a cutover does about an earlier one that was killed.

use holdfast_types::Timestamp;

/// How far the standby has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StandbyStage {
    /// No cutover has left a record.
    Untouched,
    /// A cutover was about to pause the traffic and close the old database.
    Closing,
    /// A cutover has closed the old database, when that had the state of this time.
    Closed(Timestamp),
    /// The standby's promotion to the state of this time has committed.
    Promoted(Timestamp),
    /// The standby was promoted without a cutover.
    PromotedAlone,
    /// The former standby is an ordinary database.
    Finished,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OldStage {
    Open,
    /// A cutover to this standby has closed the old database, which has not been open since.
    ClosedForMove,
    ClosedOtherwise,
}

/// Why a cutover can neither go on nor go back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    NoStandby,
    BothOpen,
    ClosedByOthers,
}

/// What is left to do for one database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    Start,
    /// Open the old database, resume the traffic, and then start.
    GoBack,
    /// Promote the standby as of this time. Going back is still possible until the promotion has committed.
    Promote {
        time: Timestamp,
        has_committed: bool,
    },
    /// Only the traffic may still need to be carried over.
    Moved,
    Refuse(Obstacle),
}

pub(super) fn choose_course(standby: StandbyStage, old: OldStage) -> Course {
    use OldStage::{ClosedForMove, Open};
    use StandbyStage::{Closed, Closing, Finished, Promoted, PromotedAlone, Untouched};
    match (standby, old) {
        (Untouched, Open) => Course::Start,
        (Closing, _) | (Closed(_), Open) => Course::GoBack,
        (Closed(time), ClosedForMove) => Course::Promote {
            time,
            has_committed: false,
        },
        (Promoted(time), ClosedForMove) => Course::Promote {
            time,
            has_committed: true,
        },
        (Finished, ClosedForMove) => Course::Moved,
        (Finished, _) => Course::Refuse(Obstacle::NoStandby),
        (Promoted(_) | PromotedAlone, Open) => Course::Refuse(Obstacle::BothOpen),
        (Untouched | Closed(_) | Promoted(_) | PromotedAlone, _) => {
            Course::Refuse(Obstacle::ClosedByOthers)
        }
    }
}

/// What a cutover does first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recovery {
    /// No earlier cutover has left anything.
    Start,
    /// An earlier cutover may have paused the traffic, or closed some old databases.
    GoBack,
    /// An earlier cutover has closed all old databases with their last commits, and must be completed.
    Complete,
}

/// Databases that move together all go on, or all go back. No promotion commits before all records say `Closed`.
/// One that has moved completely may have done so alone, and does not bind the others.
pub(super) fn choose_recovery(courses: &[Course]) -> Result<Recovery, Obstacle> {
    let has = |is_wanted: fn(&Course) -> bool| courses.iter().any(is_wanted);
    for course in courses {
        if let Course::Refuse(obstacle) = course {
            return Err(*obstacle);
        }
    }
    if !has(|course| matches!(course, Course::Start | Course::GoBack)) {
        return Ok(Recovery::Complete);
    }
    if has(|course| {
        matches!(
            course,
            Course::Promote {
                has_committed: true,
                ..
            }
        )
    }) {
        return Err(Obstacle::BothOpen);
    }
    if has(|course| matches!(course, Course::GoBack | Course::Promote { .. })) {
        return Ok(Recovery::GoBack);
    }
    Ok(Recovery::Start)
}

#[cfg(test)]
mod tests {
    use super::{OldStage::*, StandbyStage::*, *};

    const TIME: Timestamp = Timestamp::MAX;

    fn promote(has_committed: bool) -> Course {
        Course::Promote {
            time: TIME,
            has_committed,
        }
    }

    #[test]
    fn a_database_goes_on_only_from_a_closing_that_has_held() {
        let others = Course::Refuse(Obstacle::ClosedByOthers);
        let both = Course::Refuse(Obstacle::BothOpen);
        let none = Course::Refuse(Obstacle::NoStandby);
        for (standby, expected) in [
            (Untouched, [Course::Start, others, others]),
            (Closing, [Course::GoBack; 3]),
            (Closed(TIME), [Course::GoBack, promote(false), others]),
            (Promoted(TIME), [both, promote(true), others]),
            (PromotedAlone, [both, others, others]),
            (Finished, [none, Course::Moved, none]),
        ] {
            let courses =
                [Open, ClosedForMove, ClosedOtherwise].map(|old| choose_course(standby, old));
            assert_eq!(courses, expected, "{standby:?}");
        }
    }

    #[test]
    fn databases_go_on_or_back_together() {
        use Course::{GoBack, Moved, Refuse, Start};
        for (courses, expected) in [
            ([Start, Start], Ok(Recovery::Start)),
            ([Moved, Start], Ok(Recovery::Start)),
            ([promote(false), GoBack], Ok(Recovery::GoBack)),
            ([Start, promote(false)], Ok(Recovery::GoBack)),
            ([promote(false), promote(true)], Ok(Recovery::Complete)),
            ([Moved, promote(false)], Ok(Recovery::Complete)),
            ([Moved, Moved], Ok(Recovery::Complete)),
            ([promote(true), GoBack], Err(Obstacle::BothOpen)),
            (
                [Start, Refuse(Obstacle::NoStandby)],
                Err(Obstacle::NoStandby),
            ),
        ] {
            assert_eq!(choose_recovery(&courses), expected, "{courses:?}");
        }
    }
}
