//! Completes the retention that a request names. A rule that the request omits stays as it was.

use holdfast_proto::v1;
use holdfast_types::{CalendarChange, Fault, Keep, KeepChange, Millis};

use super::create::read_keep;

/// What a request says about a retention.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetentionRequest {
    named: KeepChange,
    /// The rules for backups that have none yet.
    default: Keep,
}

impl RetentionRequest {
    /// Reads the retention of a schedule's own collection.
    pub(super) fn read(request: &v1::CreateScheduleRequest) -> Result<Self, Fault> {
        let age = Some(request.keep.as_str()).filter(|age| !age.is_empty());
        let default = request.default_retention.clone().unwrap_or_default();
        Ok(Self {
            named: read_keep(age, request.keep_fulls, request.keep_calendar)?,
            default: read_retention(&default)?,
        })
    }

    /// Reads the retention of a schedule's copy.
    pub(super) fn read_copy(copy: &v1::CopyOptions) -> Result<Self, Fault> {
        Ok(Self {
            named: read_keep(copy.keep.as_deref(), copy.keep_fulls, copy.keep_calendar)?,
            default: Keep::default(),
        })
    }

    /// Returns whether the request itself names a rule that removes backups.
    pub(super) fn names_rule(self) -> bool {
        !Keep::default().changed(self.named).is_forever()
    }

    /// Returns whether nothing is ever removed, whatever the retention was before.
    pub(super) fn is_forever(self) -> bool {
        !self.names_rule() && (self.named.age == Some(Millis(0)) || self.default.is_forever())
    }

    /// Returns the retention that follows `before`, which is `None` if there are no backups yet.
    pub(super) fn apply_to(self, before: Option<Keep>) -> Keep {
        let base = match before {
            _ if self.is_forever() => return Keep::default(),
            Some(before) if !(before.is_forever() && self.names_rule()) => before,
            _ => self.default,
        };
        let mut keep = base.changed(self.named);
        keep.calendar.sheds &= !keep.calendar.is_empty();
        keep
    }
}

/// Parses the view of a retention.
pub(super) fn read_retention(view: &v1::Retention) -> Result<Keep, Fault> {
    let rules = read_keep(Some(&view.keep), Some(view.keep_fulls), view.keep_calendar)?;
    Ok(Keep::default().changed(rules))
}

/// Returns the change that gives a new schedule this retention.
pub(super) fn set_rules(keep: Keep) -> KeepChange {
    let calendar = keep.calendar;
    KeepChange {
        age: keep.age,
        fulls: keep.fulls,
        calendar: CalendarChange {
            periods: calendar.periods.map(|count| (count > 0).then_some(count)),
            sheds: calendar.sheds.then_some(true),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An age, and the numbers of monthly and of yearly fulls.
    type Rules = (&'static str, Option<u32>, Option<u32>);

    const NONE: Rules = ("", None, None);
    const USUAL: Rules = ("14d", Some(6), None);
    const LONG: Rules = ("90d", None, Some(7));

    fn view((age, monthly, yearly): Rules) -> v1::Retention {
        let calendar = v1::Calendar {
            monthly,
            yearly,
            ..v1::Calendar::default()
        };
        v1::Retention {
            keep: age.to_owned(),
            keep_fulls: 0,
            keep_calendar: calendar.given(),
        }
    }

    #[test]
    fn only_a_named_rule_shortens_a_retention() {
        let keep = |rules| read_retention(&view(rules)).expect("a retention");
        for (before, default, named, expected) in [
            (None, USUAL, NONE, USUAL),
            (None, USUAL, ("30d", None, None), ("30d", Some(6), None)),
            (Some(LONG), USUAL, NONE, LONG),
            (
                Some(LONG),
                USUAL,
                ("30d", None, None),
                ("30d", None, Some(7)),
            ),
            (
                Some(LONG),
                NONE,
                ("30d", None, None),
                ("30d", None, Some(7)),
            ),
            (
                Some(LONG),
                NONE,
                ("", Some(3), None),
                ("90d", Some(3), Some(7)),
            ),
            (Some(LONG), USUAL, ("", None, Some(0)), ("90d", None, None)),
            (Some(LONG), NONE, NONE, NONE),
            (Some(LONG), USUAL, ("forever", Some(0), None), NONE),
            (Some(NONE), USUAL, NONE, NONE),
            (
                Some(NONE),
                USUAL,
                ("30d", None, None),
                ("30d", Some(6), None),
            ),
        ] {
            let request = v1::CreateScheduleRequest {
                keep: view(named).keep,
                keep_calendar: view(named).keep_calendar,
                default_retention: Some(view(default)),
                ..v1::CreateScheduleRequest::default()
            };
            let request = RetentionRequest::read(&request).expect("a request");
            let found = request.apply_to(before.map(keep));
            assert_eq!(found, keep(expected), "{before:?} {default:?} {named:?}");
        }
    }
}
