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
pub(super) fn restoring(rule: Rule, request: &v1::SubmitRestoreRequest) -> Rule {
    rule.stores(&request.from, &request.more_from)
        .keys(&request.encryption)
        .restoring_into(&request.into_source)
        .with("chain", &request.subdir)
        .with("as_of", &request.as_of)
        .with("into_db", &request.into_db)
        .with("new_db_name", &request.new_db_name)
        .target(&request.target)
}

pub(super) fn showing(rule: Rule, request: &v1::ShowBackupRequest) -> Rule {
    rule.stores(&request.collection, &request.more_collections)
        .keys(&request.encryption)
}

/// Addresses stay out of the audit log: one may hold a password by mistake.
pub(super) fn of_source(action: &'static str, request: &v1::RegisterSourceRequest) -> Rule {
    let members: Vec<_> = request
        .members
        .iter()
        .map(|member| member.name.as_str())
        .collect();
    let rule = Rule::change(action, ClusterAdmin).about(&request.name);
    rule.with("members", members.join(","))
}

pub(super) fn of_role(action: &'static str, request: &v1::RoleRequest) -> Rule {
    let rule = Rule::change(action, ClusterAdmin).about(&request.source);
    rule.with("user", &request.user).with("role", &request.role)
}

pub(super) fn of_store(action: &'static str, store: &v1::AllowedStore) -> Rule {
    let rule = Rule::change(action, ClusterAdmin).about(&store.source);
    rule.with(
        "prefix",
        prefix::normalize(&store.prefix).unwrap_or_default(),
    )
}

pub(super) fn of_new_schedule(request: &v1::CreateScheduleRequest) -> Rule {
    unless_dry(
        request.dry_run,
        "CreateSchedule",
        Source(&[Role::Operator], request.source.clone()),
    )
    .stores(&request.into, &request.more_into)
    .keys(&request.encryption)
    .removing_backups(
        !request.keep.is_empty() || request.keep_fulls() > 0 || request.default_retention.is_some(),
    )
    .calendar(request.keep_calendar)
    .copy(request.copy.as_ref())
    .with("label", &request.label)
    .with("keep", &request.keep)
    .with("keep_fulls", request.keep_fulls())
    .with("take_up_backups", request.take_up_backups)
    .with("accept", request.accept.join(","))
    .target(&request.target)
    .restore_test(
        Some(&request.restore_test),
        Some(&request.restore_test_into),
    )
}

pub(super) fn of_schedule_change(request: &v1::AlterScheduleRequest) -> Rule {
    Rule::change("AlterSchedule", ChangeSchedule(request.schedule))
        .stores(&request.into, &request.more_into)
        .keys(&request.encryption)
        .removing_backups(request.keep.is_some() || request.keep_fulls.is_some())
        .calendar(request.keep_calendar)
        .copy(request.copy.as_ref())
        .with("schedule", request.schedule)
        .with("keys", request.encryption.is_some())
        .with("accept", request.accept.join(","))
        .with(
            "recurring",
            request.recurring.as_deref().unwrap_or_default(),
        )
        .with("keep", request.keep.as_deref().unwrap_or_default())
        .with("keep_fulls", request.keep_fulls.unwrap_or_default())
        .restore_test(
            request.restore_test.as_ref(),
            request.restore_test_into.as_ref(),
        )
}
