//! The rules that several calls share, or that depend on many fields of a request.

use holdfast_proto::v1;
use holdfast_types::Role;

use super::prefix;
use super::rule::NeededRight::{self, ChangeSchedule, ClusterAdmin, Source};
use super::rule::Rule;

pub(super) fn unless_dry(is_dry_run: bool, action: &'static str, need: NeededRight) -> Rule {
    if is_dry_run {
        Rule::read(action, need)
    } else {
        Rule::change(action, need)
    }
}

/// Without `into_source`, `call::check_restore_into` checks the source that the backup names.
pub(super) fn restoring(rule: Rule, it: &v1::SubmitRestoreRequest) -> Rule {
    rule.stores(&it.from, &it.more_from)
        .keys(&it.encryption)
        .restoring_into(&it.into_source)
        .with("chain", &it.subdir)
        .with("as_of", &it.as_of)
        .with("into_db", &it.into_db)
        .with("new_db_name", &it.new_db_name)
        .target(&it.target)
}

pub(super) fn showing(rule: Rule, it: &v1::ShowBackupRequest) -> Rule {
    (rule.stores(&it.collection, &it.more_collections)).keys(&it.encryption)
}

/// Addresses stay out of the audit log: one may hold a password by mistake.
pub(super) fn of_source(action: &'static str, it: &v1::RegisterSourceRequest) -> Rule {
    let members = Vec::from_iter(it.members.iter().map(|member| member.name.as_str()));
    let rule = Rule::change(action, ClusterAdmin).about(&it.name);
    rule.with("members", members.join(","))
}

pub(super) fn of_role(action: &'static str, it: &v1::RoleRequest) -> Rule {
    let rule = Rule::change(action, ClusterAdmin).about(&it.source);
    rule.with("user", &it.user).with("role", &it.role)
}

pub(super) fn of_store(action: &'static str, it: &v1::AllowedStore) -> Rule {
    let rule = Rule::change(action, ClusterAdmin).about(&it.source);
    rule.with("prefix", prefix::normalize(&it.prefix).unwrap_or_default())
}

pub(super) fn of_new_schedule(it: &v1::CreateScheduleRequest) -> Rule {
    unless_dry(
        it.dry_run,
        "CreateSchedule",
        Source(&[Role::Operator], it.source.clone()),
    )
    .stores(&it.into, &it.more_into)
    .keys(&it.encryption)
    .removing_backups(!it.keep.is_empty() || it.keep_fulls > 0)
    .calendar(it.keep_calendar)
    .copy(it.copy.as_ref())
    .with("label", &it.label)
    .with("keep", &it.keep)
    .with("keep_fulls", it.keep_fulls)
    .with("take_up_backups", it.take_up_backups)
    .target(&it.target)
    .restore_test(Some(&it.restore_test), Some(&it.restore_test_into))
}

pub(super) fn of_schedule_change(it: &v1::AlterScheduleRequest) -> Rule {
    Rule::change("AlterSchedule", ChangeSchedule(it.schedule))
        .stores(&it.into, &it.more_into)
        .keys(&it.encryption)
        .removing_backups(it.keep.is_some() || it.keep_fulls.is_some())
        .calendar(it.keep_calendar)
        .copy(it.copy.as_ref())
        .with("schedule", it.schedule)
        .with("keys", it.encryption.is_some())
        .with("recurring", it.recurring.as_deref().unwrap_or_default())
        .with("keep", it.keep.as_deref().unwrap_or_default())
        .with("keep_fulls", it.keep_fulls.unwrap_or_default())
        .restore_test(it.restore_test.as_ref(), it.restore_test_into.as_ref())
}
