//! What is printed, as data: the documents of `--json`, and their texts.
//!
//! Messages of `proto/holdfast/v1/control.proto` serialise themselves, by the rules in
//! `proto/build/json.rs`. A view has fields of its own only where its document differs.

mod access;
mod backups;
mod changes;
mod check;
mod cluster;
mod connection;
mod follow_job;
mod health;
mod hold;
mod job;
#[cfg(test)]
mod json_tests;
mod keys;
mod notify;
mod problems;
mod restored_objects;
mod schedule;
mod source;
mod stored_backup;
mod user;

use holdfast_types::AsOf;

pub(crate) use access::{
    allowed_stores_text, audit_text, caller_text, grants_text, security_text, tokens_text,
};
pub(crate) use backups::{ChainsView, ExpiryView, ShownChainView};
pub(crate) use changes::{transactions_text, undo_plan_text, versions_text};
pub(crate) use check::{CheckView, DryRunView};
pub(crate) use cluster::{MembersView, SettingsView, StatusView, WorkersView};
pub(crate) use connection::{CheckedStoresView, ConnectionsView, ResidencyView};
pub(crate) use health::HealthView;
pub(crate) use hold::{DroppedHoldView, HoldsView};
pub(crate) use job::{ControlledView, JobView, JobsView, SubmittedView, step_text};
pub(crate) use keys::KeysView;
pub(crate) use notify::channels_text;
pub(crate) use schedule::{ControlledScheduleView, ScheduleView, SchedulesView};
pub(crate) use source::{SourceView, SourcesView};
pub(crate) use stored_backup::StoredView;
pub(crate) use user::UsersView;

/// Converts an empty string to `None`.
fn some(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// A number as text, or nothing for zero, which means "none" in the protocol.
fn nonzero(number: u64) -> String {
    match number {
        0 => String::new(),
        number => number.to_string(),
    }
}

/// Formats a protocol position for people: as a time, if that loses nothing.
pub(crate) fn readable(position: &str) -> String {
    match position.parse::<AsOf>() {
        Ok(AsOf::Exact(at)) => AsOf::from(at).to_string(),
        _ => position.to_owned(),
    }
}

/// Formats `name: value` lines with aligned values, and omits empty values.
pub(crate) fn sheet<'a>(lines: impl AsRef<[(&'a str, String)]>) -> String {
    let lines = lines.as_ref();
    let width = lines
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, _)| name.len() + 1)
        .max()
        .unwrap_or_default();
    let mut text = String::new();
    for (name, value) in lines.iter().filter(|(_, value)| !value.is_empty()) {
        let name = format!("{name}:");
        text.push_str(&format!("{name:width$}  {value}\n"));
    }
    text
}

/// Formats a duration in seconds with a suitable unit.
fn seconds(value: f64) -> String {
    match value {
        value if value < 120.0 => format!("{value:.1} s"),
        value if value < 7200.0 => format!("{:.0} min", value / 60.0),
        value if value < 172_800.0 => format!("{:.1} h", value / 3600.0),
        value => format!("{:.1} d", value / 86_400.0),
    }
}
