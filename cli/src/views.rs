//! What is printed, as data: the documents of `--json`, and their texts.
//!
//! Messages of `proto/holdfast/v1/control.proto` serialise themselves, by the rules in
//! `proto/build/json.rs`. A view has fields of its own only where its document differs.

mod access;
mod backups;
mod check;
mod cluster;
mod connection;
mod health;
mod hold;
mod job;
#[cfg(test)]
mod json_tests;
mod keys;
mod restored;
mod schedule;
mod source;
mod stored;
mod user;

use holdfast_types::AsOf;

pub(crate) use access::{
    allowed_stores_text, audit_text, caller_text, grants_text, security_text, tokens_text,
};
pub(crate) use backups::{ChainsView, ExpiryView, ShownChainView};
pub(crate) use check::{CheckView, DryRunView};
pub(crate) use cluster::{MembersView, SettingsView, StatusView, WorkersView};
pub(crate) use connection::{CheckedStoresView, ConnectionsView, ResidencyView};
pub(crate) use health::HealthView;
pub(crate) use hold::{DroppedHoldView, HoldsView};
pub(crate) use job::{ControlledView, JobView, JobsView, SubmittedView, step_text};
pub(crate) use keys::KeysView;
pub(crate) use schedule::{ControlledScheduleView, ScheduleView, SchedulesView};
pub(crate) use source::{SourceView, SourcesView};
pub(crate) use stored::StoredView;
pub(crate) use user::UsersView;

/// An empty text is no text.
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

/// A position of the protocol as people read it: the time, where that is all of it.
pub(crate) fn readable(position: &str) -> String {
    match position.parse::<AsOf>() {
        Ok(AsOf::Exact(at)) => AsOf::from(at).to_string(),
        _ => position.to_owned(),
    }
}

/// Lines of `name: value`, values aligned; empty values are left out.
fn sheet<const N: usize>(lines: [(&str, String); N]) -> String {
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

/// A duration in seconds, as people say it.
fn seconds(value: f64) -> String {
    match value {
        value if value < 120.0 => format!("{value:.1} s"),
        value if value < 7200.0 => format!("{:.0} min", value / 60.0),
        value if value < 172_800.0 => format!("{:.1} h", value / 3600.0),
        value => format!("{:.1} d", value / 86_400.0),
    }
}
