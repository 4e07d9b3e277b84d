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
mod difference;
mod follow_job;
mod health;
mod hold;
mod job;
#[cfg(test)]
mod json_tests;
mod keys;
mod notify;
mod problems;
mod protection_report;
mod restored_objects;
mod schedule;
mod source;
mod stored_backup;
mod test_gaps;
mod test_report;
mod user;
mod values;

pub(crate) use access::{allowed_stores_text, audit_text, caller_text, grants_text, tokens_text};
pub(crate) use backups::{ChainsView, ExpiryView, ShownChainView};
pub(crate) use changes::{
    deletions_text, describe_reach, paths_text, transactions_text, undo_plan_text, versions_text,
};
pub(crate) use check::{CheckView, DryRunView};
pub(crate) use cluster::{MembersView, SettingsView, StatusView, WorkersView};
pub(crate) use connection::{CheckedStoresView, ConnectionsView, ResidencyView};
pub(crate) use difference::describe_difference;
pub(crate) use health::HealthView;
pub(crate) use hold::{DroppedHoldView, HoldsView};
pub(crate) use job::{ControlledView, JobView, JobsView, SubmittedView};
pub(crate) use keys::KeysView;
pub(crate) use notify::channels_text;
pub(crate) use schedule::{ControlledScheduleView, ScheduleView, SchedulesView};
pub(crate) use source::{SourceView, SourcesView};
pub(crate) use stored_backup::StoredView;
pub(crate) use test_gaps::ReportPeriod;
pub(crate) use test_report::TestReport;
pub(crate) use user::UsersView;
pub(crate) use values::{readable, sheet};
