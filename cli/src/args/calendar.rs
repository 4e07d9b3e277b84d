//! Arguments of retention by the calendar.

use clap::Args;
use holdfast_client::v1;

/// Rules that keep chains by the dates of their fulls. In a change, 0 removes a rule.
#[derive(Debug, Default, Args)]
pub struct CalendarArgs {
    /// Also keep the newest full of each of this many days that have one
    #[arg(long, value_name = "DAYS")]
    keep_daily: Option<u32>,
    /// Also keep the newest full of each of this many weeks that have one
    #[arg(long, value_name = "WEEKS")]
    keep_weekly: Option<u32>,
    /// Also keep the newest full of each of this many months that have one
    #[arg(long, value_name = "MONTHS")]
    keep_monthly: Option<u32>,
    /// Also keep the newest full of each of this many years that have one
    #[arg(long, value_name = "YEARS")]
    keep_yearly: Option<u32>,
    /// Remove the log and the incrementals of a chain that only those four rules keep
    #[arg(long, value_name = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    shed: Option<bool>,
    /// The time zone of days and of cron expressions, such as Europe/Berlin. Default: UTC
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
}

impl CalendarArgs {
    /// The flags that are rules.
    pub(super) const RULES: [&str; 4] =
        ["keep_daily", "keep_weekly", "keep_monthly", "keep_yearly"];

    /// Returns the rules, if any are given.
    pub fn wire(&self) -> Option<v1::Calendar> {
        let calendar = v1::Calendar {
            daily: self.keep_daily,
            weekly: self.keep_weekly,
            monthly: self.keep_monthly,
            yearly: self.keep_yearly,
            shed: self.shed,
        };
        calendar.given()
    }
}
