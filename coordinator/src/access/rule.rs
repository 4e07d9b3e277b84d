//! Describes and checks the rights that a call needs.

use holdfast_ledger::{AuditEntry, Job, Ledger};
use holdfast_proto::v1;
use holdfast_types::{Fault, HoldId, JobId, Role, ScheduleId, SourceName};
use std::fmt::{Display, Write};

use super::rights::{Rights, Subject, list_roles, require, sees_job};
use super::{CallerOrigin, audit, prefix};
use crate::core::Core;

/// The right that a call needs. Admins of the cluster have every right.
#[derive(Debug)]
pub(super) enum NeededRight {
    /// None: the call concerns only the caller.
    Nothing,
    /// A role anywhere. The answer is filtered by scope.
    AnyRole,
    /// `admin` on the cluster.
    ClusterAdmin,
    /// One of these roles on this source. Stores must be allowed for the source.
    Source(&'static [Role], String),
    /// One of these roles on whatever the stores are allowed for.
    Stores(&'static [Role]),
    /// The right to see a job.
    SeeJob(u64),
    /// `operator` in the job's scope, or being its owner.
    ControlJob(u64),
    /// `operator` on the schedule's source.
    RunSchedule(u64),
    /// `admin` on the schedule's source, or `operator` there and being its owner.
    ChangeSchedule(u64),
    /// `admin` on the source of a hold.
    DropHold(u64),
    /// Being this user, and not through a token.
    OwnPassword(String),
    /// Holding this token, or being the user that it acts as.
    OwnToken(String),
}

/// The rule of one call, with its arguments.
#[derive(Debug)]
pub(super) struct Rule {
    /// The call's name in the `Control` service.
    pub(super) action: &'static str,
    /// Changes are always audited, reads only when they are refused.
    pub(super) is_change: bool,
    /// The call founds the cluster, so there is no ledger yet.
    pub(super) founds: bool,
    need: NeededRight,
    /// The URIs of the stores and KMS keys that the call names.
    uris: Vec<zeroize::Zeroizing<String>>,
    /// The call makes a schedule remove backups, which needs `admin` on its source.
    removes_backups: bool,
    /// The call gives a schedule a second collection, which needs `admin` like any copy.
    copies_backups: bool,
    /// The source that the call names, if its need does not.
    about: String,
    /// The caller must also be a restorer on that source.
    restores_into: bool,
    /// The schedule whose stored keys the call uses, which needs `admin` on its source.
    keys_of: Option<ScheduleId>,
    detail: String,
}

impl Rule {
    pub(super) fn read(action: &'static str, need: NeededRight) -> Self {
        Self {
            action,
            is_change: false,
            founds: false,
            need,
            uris: Vec::new(),
            removes_backups: false,
            copies_backups: false,
            about: String::new(),
            restores_into: false,
            keys_of: None,
            detail: String::new(),
        }
    }

    pub(super) fn change(action: &'static str, need: NeededRight) -> Self {
        Self {
            is_change: true,
            ..Self::read(action, need)
        }
    }

    pub(super) fn founding(self) -> Self {
        Self {
            founds: true,
            ..self
        }
    }

    pub(super) fn removing_backups(self, removes_backups: bool) -> Self {
        Self {
            removes_backups: removes_backups || self.removes_backups,
            ..self
        }
    }

    /// Adds a retention by the calendar.
    pub(super) fn calendar(self, wire: Option<v1::Calendar>) -> Self {
        let calendar = v1::Calendar::read_whole(wire);
        let rule = calendar
            .rules()
            .fold(self, |rule, (name, periods)| rule.with(name, periods));
        // The rule of an expiry already names the right that it needs, so only a schedule's rule is
        // tightened here.
        let is_of_schedule = !matches!(rule.need, NeededRight::Stores(_));
        rule.with("shed", calendar.sheds)
            .removing_backups(wire.is_some() && is_of_schedule)
    }

    /// Adds the stores and the retention of a schedule's second collection.
    pub(super) fn copy(mut self, options: Option<&v1::CopyOptions>) -> Self {
        let Some(copy) = options else { return self };
        let to = copy
            .to
            .as_ref()
            .filter(|destination| !destination.is_empty());
        self.copies_backups = to.is_some() || copy.merge_localities == Some(true);
        self.stores(to, &copy.more_to)
            .removing_backups(
                copy.keep.is_some() || copy.keep_fulls.is_some() || copy.keep_calendar.is_some(),
            )
            .with("copy", true)
            .with("copy_keep", copy.keep.as_deref().unwrap_or_default())
            .with("copy_keep_fulls", copy.keep_fulls.unwrap_or_default())
    }

    pub(super) fn about(self, source: &str) -> Self {
        Self {
            about: source.to_owned(),
            ..self
        }
    }

    pub(super) fn restoring_into(self, source: &str) -> Self {
        Self {
            restores_into: !source.is_empty(),
            ..self.about(source)
        }
    }

    /// Adds stores that must be allowed.
    pub(super) fn stores<'a>(
        mut self,
        first: impl Into<Option<&'a String>>,
        more: &'a [String],
    ) -> Self {
        let uris = first.into().into_iter().chain(more);
        self.uris.extend(uris.map(|uri| uri.clone().into()));
        self
    }

    /// Adds KMS keys that must be allowed, or the schedule whose keys are used.
    pub(super) fn keys(mut self, keys: &Option<v1::EncryptionKeys>) -> Self {
        let Some(keys) = keys else { return self };
        if keys.schedule != 0 {
            self.keys_of = Some(ScheduleId(keys.schedule));
        }
        self.stores(None, &keys.kms)
            .with("schedule_keys", keys.schedule)
    }

    /// Adds an argument to the audit entry, unless it is empty, 0 or false. It must not be secret.
    pub(super) fn with(mut self, name: &str, value: impl Display) -> Self {
        let value = value.to_string();
        if !matches!(value.as_str(), "" | "0" | "false") {
            // Writing to a string cannot fail.
            let _ = write!(self.detail, " {name}={}", value.escape_debug());
        }
        self
    }

    pub(super) fn target(self, target: &Option<v1::Target>) -> Self {
        let Some(target) = target else { return self };
        self.with("databases", target.databases.join(","))
            .with("tables", target.tables.join(","))
    }

    /// Adds the stores and keys of a question about changes.
    pub(super) fn scope(self, scope: &Option<v1::ChangeScope>) -> Self {
        let Some(scope) = scope else { return self };
        self.stores(&scope.collection, &scope.more_collections)
            .keys(&scope.encryption)
            .with("transaction", &scope.transaction)
            .with("since", &scope.since)
            .with("until", &scope.until)
            .with("member", &scope.member)
            .with("database", &scope.database)
            .with("tables", scope.tables.join(","))
    }

    pub(super) fn undo(self, request: &v1::UndoRequest) -> Self {
        self.scope(&request.scope)
            .restoring_into(&request.into_source)
            .with("into_db", &request.into_db)
            .with("on_conflict", &request.on_conflict)
            .with("accept", request.accept.join(","))
            .with("other_database", request.other_database == Some(true))
            .with("fire_triggers", request.fire_triggers)
            .with("exclude_tables", request.exclude_tables.join(","))
            .with("kinds", request.kinds.join(","))
            .with("min_rows", request.min_rows)
            .with("columns", request.columns.join(","))
            .with("has_condition", !request.condition.is_empty())
            .with("dropped_columns", request.dropped_columns.join(","))
            .with(
                "for",
                request
                    .customer
                    .as_ref()
                    .map_or_else(String::new, |own| own.rows.join(" ")),
            )
    }

    /// Adds the settings of a restore test to the audit entry. Their rights are checked behind the
    /// guard, because a change may keep the scratch source without naming it.
    pub(super) fn restore_test(self, recurring: Option<&String>, into: Option<&String>) -> Self {
        self.with("restore_test", recurring.map_or("", String::as_str))
            .with("restore_test_into", into.map_or("", String::as_str))
    }

    /// The source that the call concerns, as far as the request and the ledger show it.
    fn source(&self, ledger: &Ledger) -> Option<String> {
        let source = match &self.need {
            NeededRight::Source(_, source) => return Some(source.clone()),
            NeededRight::SeeJob(job) | NeededRight::ControlJob(job) => {
                ledger.job(JobId(*job))?.spec().source()?
            }
            NeededRight::RunSchedule(id) | NeededRight::ChangeSchedule(id) => {
                &ledger.schedule(ScheduleId(*id))?.template.source
            }
            NeededRight::DropHold(hold) => &ledger.hold(HoldId(*hold))?.source,
            _ => return Some(self.about.clone()).filter(|source| !source.is_empty()),
        };
        Some(source.to_string())
    }

    /// The audit entry of the call, as if it had succeeded.
    pub(super) fn entry(&self, core: &Core, session: &CallerOrigin) -> AuditEntry {
        // The stores come first, because a long entry is cut.
        let uris = self.uris.iter().take(8).map(|uri| prefix::redact_uri(uri));
        let uris: String = uris.map(|uri| format!(" uri={uri}")).collect();
        let source = core.replica.read(|ledger| self.source(ledger));
        let source = source.filter(|name| name.parse::<SourceName>().is_ok());
        let entry = AuditEntry {
            source: audit::without_tokens(&source.unwrap_or_default()),
            detail: audit::without_tokens((uris + &self.detail).trim_start()),
            ..session.entry(core, self.action)
        };
        entry.bounded()
    }

    /// Checks the rule against this coordinator's state.
    pub(super) fn check(&self, core: &Core, who: &Subject, rights: &Rights) -> Result<(), Fault> {
        if rights.is_admin() {
            return Ok(());
        }
        let source = core.replica.read(|ledger| {
            let source = self.source(ledger);
            self.check_need(ledger, who, rights, source.as_deref())
                .map(|()| source)
        })?;
        if self.restores_into {
            require(rights, &[Role::Restorer], Some(&self.about))?;
        }
        let has_any = |roles: &[Role], scope: Option<&str>| require(rights, roles, scope).is_ok();
        // A backup goes only where the readers of its own source may read it.
        prefix::check(core, rights, &self.uris, |scope| match &self.need {
            NeededRight::Stores(roles) => has_any(roles, scope),
            _ if scope.is_none() => has_any(&[Role::Operator], None),
            _ => scope == source.as_deref(),
        })
    }

    fn check_need(
        &self,
        ledger: &Ledger,
        who: &Subject,
        rights: &Rights,
        source: Option<&str>,
    ) -> Result<(), Fault> {
        let has = |role| rights.has(role, source);
        let job = |id: &u64| ledger.job(JobId(*id)).filter(|job| sees_job(rights, job));
        // The errors do not name a source that the caller has not named.
        let (is_met, needed) = match &self.need {
            NeededRight::Nothing => (true, ""),
            NeededRight::AnyRole => (rights.has_anywhere(Role::Viewer), "a role"),
            NeededRight::ClusterAdmin => (false, "the role admin on the cluster"),
            NeededRight::Source(roles, source) => {
                (require(rights, roles, Some(source)).map(|()| true)?, "")
            }
            NeededRight::Stores(roles) if roles.iter().any(|role| rights.has_anywhere(*role)) => {
                (true, "")
            }
            NeededRight::Stores(roles) => return Err(rights.denied(list_roles(roles))),
            NeededRight::SeeJob(id) => (
                has(Role::Viewer) || job(id).is_some(),
                "a role on the job's source",
            ),
            NeededRight::ControlJob(id) => (
                has(Role::Operator) || job(id).is_some_and(|job| may_control(rights, job)),
                "the role operator on the job's source",
            ),
            NeededRight::RunSchedule(_) => (
                has(Role::Operator),
                "the role operator on the schedule's source",
            ),
            NeededRight::ChangeSchedule(id) => {
                let schedule = ledger.schedule(ScheduleId(*id));
                let owns = schedule.is_some_and(|schedule| rights.owns(&schedule.owner));
                (
                    has(Role::Admin) || owns && has(Role::Operator),
                    "the role admin on the schedule's source, or operator as its owner",
                )
            }
            NeededRight::DropHold(_) => (has(Role::Admin), "the role admin on the hold's source"),
            NeededRight::OwnPassword(user) => (
                rights.is_user(user)
                    && rights.has_anywhere(Role::Viewer)
                    && !matches!(who, Subject::Token(_)),
                "the role admin on the cluster, or that user's own password or certificate",
            ),
            NeededRight::OwnToken(name) => {
                let mut tokens = ledger.tokens();
                let token = tokens.find(|token| token.name.as_str() == name);
                (
                    name.is_empty() || token.is_some_and(|token| rights.owns(&token.principal())),
                    "the role admin on the cluster, unless the token is your own",
                )
            }
        };
        if !is_met {
            return Err(rights.denied(needed));
        }
        if let Some(id) = self.keys_of {
            let source = ledger
                .schedule(id)
                .map(|schedule| schedule.template.source.as_str());
            if !rights.has(Role::Admin, source) {
                return Err(
                    rights.denied("the role admin on the schedule's source, to use its keys")
                );
            }
        }
        // Moving a schedule that removes backups would remove them in the new place.
        let moves_retention = matches!(self.need, NeededRight::ChangeSchedule(id)
            if !self.uris.is_empty() && ledger.keep(ScheduleId(id)).is_some());
        if (self.removes_backups || moves_retention) && !has(Role::Admin) {
            Err(rights.denied("the role admin on the source, because it removes backups"))
        } else if self.copies_backups && !has(Role::Admin) {
            Err(rights.denied("the role admin on the source, because it copies backups"))
        } else {
            Ok(())
        }
    }
}

/// An owner controls a job, unless they have been reduced to a viewer since.
fn may_control(rights: &Rights, job: &Job) -> bool {
    rights.owns(job.owner())
        && match job.spec().source() {
            Some(source) => rights.has(Role::Restorer, Some(source.as_str())),
            None => rights.has_anywhere(Role::Restorer) || rights.has_anywhere(Role::Operator),
        }
}
