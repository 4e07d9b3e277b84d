//! Retention rules as clients see them.

use holdfast_proto::v1;

/// Describes how long backups are kept, such as `30d and 12 monthly`.
#[must_use]
pub fn describe_retention(age: &str, fulls: u32, calendar: Option<v1::Calendar>) -> String {
    let calendar = v1::Calendar::read_whole(calendar);
    let mut rules = Vec::new();
    if !age.is_empty() {
        rules.push(age.to_owned());
    }
    if fulls > 0 {
        rules.push(format!("{fulls} fulls"));
    }
    rules.extend(
        calendar
            .rules()
            .map(|(rule, periods)| format!("{periods} {rule}")),
    );
    let Some(last) = rules.pop() else {
        return "for ever".to_owned();
    };
    let periods: Vec<String> = calendar.rules().map(|(rule, _)| rule.to_owned()).collect();
    let shed = if calendar.sheds && !periods.is_empty() {
        format!(
            "; the {} backups are full backups only",
            periods.join(" and ")
        )
    } else {
        String::new()
    };
    match rules.as_slice() {
        [] => format!("{last}{shed}"),
        first => format!("{} and {last}{shed}", first.join(", ")),
    }
}

/// Describes how current a schedule's copy is, and what is in its way.
#[must_use]
pub fn describe_copy(copy: &v1::ScheduleCopy) -> String {
    let mut text = match (copy.current_as_of.as_str(), copy.lag_seconds) {
        ("", _) => "not compared yet".to_owned(),
        (_, lag) if lag < 120.0 => format!("at most {:.0} s behind", lag.ceil()),
        (_, lag) => format!("at most {:.0} min behind", (lag / 60.0).ceil()),
    };
    if copy.running != 0 {
        text += &format!(", job {} is copying", copy.running);
    }
    if !copy.error.is_empty() {
        text += &format!(": {}", copy.error);
    }
    text
}
