//! Retention by the calendar.

use holdfast_types::{Age, Calendar, CalendarChange, Keep};

use crate::v1;

impl v1::Retention {
    /// Returns the view of a retention.
    #[must_use]
    pub fn of(keep: Keep) -> Self {
        Self {
            keep: keep.age.map(|age| Age(age).to_string()).unwrap_or_default(),
            keep_fulls: keep.fulls.unwrap_or(0),
            keep_calendar: v1::Calendar::of(keep.calendar),
        }
    }
}

impl v1::Calendar {
    /// Returns the rules that are set, or `None` if there are none.
    #[must_use]
    pub fn of(calendar: Calendar) -> Option<Self> {
        let [daily, weekly, monthly, yearly] =
            calendar.periods.map(|count| (count > 0).then_some(count));
        (!calendar.is_empty()).then_some(Self {
            daily,
            weekly,
            monthly,
            yearly,
            shed: calendar.sheds.then_some(true),
        })
    }

    /// Returns the field of a request, which is absent if it sets nothing.
    #[must_use]
    pub fn given(self) -> Option<Self> {
        (self != Self::default()).then_some(self)
    }

    /// Reads the field of a request.
    #[must_use]
    pub fn read(wire: Option<Self>) -> CalendarChange {
        let wire = wire.unwrap_or_default();
        CalendarChange {
            periods: [wire.daily, wire.weekly, wire.monthly, wire.yearly],
            sheds: wire.shed,
        }
    }

    /// Reads the field of a view, or of a request that replaces the whole calendar.
    #[must_use]
    pub fn read_whole(wire: Option<Self>) -> Calendar {
        Calendar::default().changed(Self::read(wire))
    }
}
