//! Sources, holds, and the cluster itself.

use holdfast_client::v1;
use holdfast_proto::wire_to_fault;
use holdfast_types::{ErrorCode, SourceKind};

use super::submit::find_source;
use super::{Execution, StatementResult};
use crate::error::{SqlError, state};
use crate::rows::{Rows, Value};
use crate::syntax::ast::{AlterSource, CreateSource, Member, Statement};
use crate::syntax::expression::{Expr, Str};
use crate::syntax::options::{MEMBER, OptionValue, Options};
use crate::syntax::words::nearest;
use crate::syntax::{Secrets, StatementDisplay};

impl Execution<'_> {
    pub(super) async fn create_source(
        &self,
        create: &CreateSource,
    ) -> Result<StatementResult, SqlError> {
        let request = self.source_request(&create.name, create.kind.as_deref(), &create.members)?;
        match self.api().register_source(request).await {
            Ok(_) => {}
            Err(fault) if create.if_not_exists && fault.code == ErrorCode::AlreadyExists => {
                let message = format!("source {} already exists, skipping", create.name);
                self.notice(message, None).await;
            }
            Err(fault) => return Err(fault.into()),
        }
        Ok(StatementResult::Done("CREATE SOURCE".to_owned()))
    }

    pub(super) async fn alter_source(
        &self,
        alter: &AlterSource,
    ) -> Result<StatementResult, SqlError> {
        let sources = self.api().list_sources().await?.sources;
        let source = find_source(sources, &alter.name)?;
        let request = self.source_request(&alter.name, Some(&source.kind), &alter.members)?;
        self.api().update_source(request).await?;
        Ok(StatementResult::Done("ALTER SOURCE".to_owned()))
    }

    fn source_request(
        &self,
        name: &str,
        kind: Option<&str>,
        members: &[Member],
    ) -> Result<v1::RegisterSourceRequest, SqlError> {
        let mut wire = Vec::new();
        for member in members {
            wire.push(self.member(member)?);
        }
        let addresses: Vec<_> = wire.iter().map(|member| member.address.as_str()).collect();
        let kind = kind.unwrap_or(SourceKind::of_addresses(&addresses).descriptor().name);
        Ok(v1::RegisterSourceRequest {
            name: name.to_owned(),
            kind: kind.to_owned(),
            members: wire,
        })
    }

    fn member(&self, member: &Member) -> Result<v1::Member, SqlError> {
        let options = &member.options;
        let text = |name| self.option_text(options, name);
        let number = |name| -> Result<Option<u64>, SqlError> {
            let text = text(name)?;
            text.map(|text| bytes(name, &text)).transpose()
        };
        let streams = match number("streams")? {
            None => None,
            Some(streams) => Some(u32::try_from(streams).map_err(|_| {
                SqlError::new(
                    state::INVALID_PARAMETER_VALUE,
                    format!("option streams: {streams} is too large"),
                )
            })?),
        };
        Ok(v1::Member {
            name: member.name.clone(),
            locality: text("locality")?.unwrap_or_default(),
            address: self.text(&member.address)?,
            password: text("password")?.unwrap_or_default(),
            clear_password: text("password")?.is_some_and(|password| password.is_empty()),
            streams,
            bytes_per_second: number("max_rate")?,
            wal_budget: number("wal_budget")?,
            replica: text("replica")?,
            replica_password: text("replica_password")?.unwrap_or_default(),
            ..v1::Member::default()
        })
    }

    pub(super) async fn drop_source(
        &self,
        name: &str,
        if_exists: bool,
    ) -> Result<StatementResult, SqlError> {
        match self.api().drop_source(name).await {
            Ok(()) => {}
            Err(fault) if if_exists && fault.code == ErrorCode::NotFound => {
                self.notice(format!("source {name} does not exist, skipping"), None)
                    .await;
            }
            Err(fault) => return Err(fault.into()),
        }
        Ok(StatementResult::Done("DROP SOURCE".to_owned()))
    }

    pub(super) async fn show_sources(
        &self,
        name: Option<&str>,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let sources = self.api().list_sources().await?.sources;
        let Some(name) = name else {
            for source in sources {
                let members = source.members.into_iter().map(|member| member.name);
                rows.push(vec![
                    Value::Text(source.name),
                    Value::Text(source.kind),
                    Value::TextArray(members.collect()),
                    Value::time(&source.registered),
                ]);
            }
            return Ok(rows);
        };
        let source = find_source(sources, name)?;
        for member in source.members {
            let limit = |limit: Option<u64>| limit.map_or(Value::Null, Value::count);
            rows.push(vec![
                Value::text(source.name.as_str()),
                Value::text(source.kind.as_str()),
                Value::Text(member.name),
                Value::some_text(member.locality),
                Value::Text(member.address),
                Value::Bool(member.has_password),
                limit(member.streams.map(u64::from)),
                limit(member.bytes_per_second),
                limit(member.wal_budget),
                member.replica.map_or(Value::Null, Value::Text),
            ]);
        }
        Ok(rows)
    }

    pub(super) async fn show_create_source(
        &self,
        name: &str,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let sources = self.api().list_sources().await?.sources;
        let source = find_source(sources, name)?;
        let statement = Statement::CreateSource(CreateSource {
            if_not_exists: false,
            name: source.name,
            kind: Some(source.kind),
            members: source.members.into_iter().map(written).collect(),
        });
        let printed = StatementDisplay(&statement, Secrets::Hidden).to_string();
        rows.push(vec![Value::text(name), Value::Text(printed)]);
        Ok(rows)
    }

    pub(super) async fn check_source(
        &self,
        name: &str,
        members: &[String],
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let request = v1::CheckSourceRequest {
            proposed: None,
            schedule: None,
            name: name.to_owned(),
            members: members.to_vec(),
            target: None,
        };
        for member in self.api().check_source(request).await?.members {
            push_checks(&mut rows, member);
        }
        Ok(rows)
    }

    pub(super) async fn show_holds(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for hold in self.api().cluster_status().await?.holds {
            rows.push(vec![
                Value::count(hold.id),
                match hold.job {
                    0 => Value::Null,
                    job => Value::count(job),
                },
                Value::Text(hold.source),
                Value::some_text(hold.position),
                Value::Float(hold.age_seconds),
                Value::Text(match hold.left_on.as_str() {
                    "" => hold.state,
                    server => format!("{} on {server}", hold.state),
                }),
                Value::some_text(hold.collection),
                Value::some_text(hold.chain),
            ]);
        }
        Ok(rows)
    }

    pub(super) async fn drop_hold(
        &self,
        hold: &Expr,
        force: bool,
    ) -> Result<StatementResult, SqlError> {
        let hold = self.number(hold, "the id of a hold")?;
        let request = v1::DropHoldRequest { hold, force };
        let answer = self.api().drop_hold(request).await?;
        if !answer.warning.is_empty() {
            self.notice(answer.warning, None).await;
        }
        Ok(StatementResult::Done("DROP HOLD".to_owned()))
    }

    pub(super) async fn show_workers(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for worker in self.api().cluster_status().await?.workers {
            rows.push(vec![
                Value::Text(worker.id),
                Value::some_text(worker.locality),
                Value::count(worker.slots),
                Value::count(worker.leases),
                Value::Text(worker.version),
                Value::Bool(worker.connected),
                Value::time(&worker.missing_since),
            ]);
        }
        Ok(rows)
    }

    pub(super) async fn show_cluster(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        let status = self.api().cluster_status().await?;
        let workers = status.workers.iter();
        let workers = workers.filter(|worker| worker.missing_since.is_empty());
        let workers = Value::count(workers.count());
        rows.push(vec![
            Value::some_text(status.cluster_id),
            Value::Text(status.version),
            Value::count(status.node),
            match status.leader {
                0 => Value::Null,
                leader => Value::count(leader),
            },
            Value::some_text(status.leader_address),
            Value::count(status.coordinators.len()),
            workers,
            Value::count(status.jobs_running),
            Value::count(status.jobs_paused),
            Value::Bool(status.storage_full),
        ]);
        Ok(rows)
    }

    pub(super) async fn show_coordinators(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for coordinator in self.api().cluster_status().await?.coordinators {
            rows.push(vec![
                Value::count(coordinator.node),
                Value::Text(coordinator.address),
                Value::Bool(coordinator.leader),
                Value::Bool(coordinator.voter),
                match coordinator.matched_index {
                    0 => Value::Null,
                    index => Value::count(index),
                },
                Value::some_text(coordinator.version),
                Value::time(&coordinator.silent_since),
            ]);
        }
        Ok(rows)
    }

    pub(super) async fn show_cluster_settings(
        &self,
        name: Option<&str>,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let settings = self.api().cluster_status().await?.settings;
        let Some(name) = name else {
            let mut settings: Vec<_> = settings.into_iter().collect();
            settings.sort();
            for (name, value) in settings {
                rows.push(vec![Value::Text(name), Value::count(value)]);
            }
            return Ok(rows);
        };
        match settings.get(name) {
            Some(value) => rows.push(vec![Value::count(*value)]),
            None => {
                let error = SqlError::new(
                    state::UNDEFINED_OBJECT,
                    format!("unknown cluster setting '{name}'"),
                );
                return Err(match nearest(name, settings.keys().map(String::as_str)) {
                    Some(meant) => error.hint(format!("did you mean {meant}?")),
                    None => error.hint("SHOW CLUSTER SETTINGS lists all settings"),
                });
            }
        }
        Ok(rows)
    }

    pub(super) async fn set_cluster_setting(
        &self,
        name: &str,
        value: &Expr,
    ) -> Result<StatementResult, SqlError> {
        let value = match value {
            Expr::Bool(is_on) => u64::from(*is_on),
            value => self.number(value, "the value of a setting")?,
        };
        self.api().set_setting(name, value).await?;
        Ok(StatementResult::Done("SET CLUSTER SETTING".to_owned()))
    }
}

/// Parses a byte count such as `100` or `64MiB`.
pub(super) fn bytes(option: &str, text: &str) -> Result<u64, SqlError> {
    const UNITS: [(&str, u32); 9] = [
        ("kib", 10),
        ("mib", 20),
        ("gib", 30),
        ("tib", 40),
        ("kb", 10),
        ("mb", 20),
        ("gb", 30),
        ("tb", 40),
        ("b", 0),
    ];
    let lower = text.trim().to_ascii_lowercase();
    let (digits, shift) = UNITS
        .iter()
        .find_map(|(unit, shift)| Some((lower.strip_suffix(unit)?, *shift)))
        .unwrap_or((lower.as_str(), 0));
    let number: Option<u64> = digits.trim().parse().ok();
    number
        .and_then(|number| number.checked_mul(1 << shift))
        .ok_or_else(|| {
            SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!(
                    "option {option}: \"{}\" is not a number or a size such as 64MiB",
                    text.escape_debug()
                ),
            )
        })
}

/// Converts a member to its form in a statement. Passwords are masked.
fn written(member: v1::Member) -> Member {
    let mut options = Options::none(&MEMBER);
    let mut give = |name: &str, text: String| {
        if !text.is_empty() {
            options.set(name, OptionValue::Text(Str::Literal(text)));
        }
    };
    give("locality", member.locality);
    if member.has_password {
        give("password", "*****".to_owned());
    }
    let shown = |number: Option<u64>| number.map(|n| n.to_string()).unwrap_or_default();
    give("streams", shown(member.streams.map(u64::from)));
    give("max_rate", shown(member.bytes_per_second));
    give("wal_budget", shown(member.wal_budget));
    give("replica", member.replica.unwrap_or_default());
    Member {
        name: member.name,
        address: Str::Literal(member.address),
        options,
    }
}

/// Appends a row for each finding of a member.
pub(super) fn push_checks(rows: &mut Rows, member: v1::CheckedMember) {
    let head = [
        Value::Text(member.name),
        Value::some_text(member.locality),
        Value::some_text(member.worker),
    ];
    let mut push = |tail: [Value; 5]| rows.push(head.iter().cloned().chain(tail).collect());
    if let Some(fault) = member.fault {
        let fault = wire_to_fault(fault).to_string();
        push([
            Value::Null,
            Value::Null,
            Value::Null,
            Value::Null,
            Value::Text(fault),
        ]);
        return;
    }
    // The report is a `holdfast_source::MemberCheck`. Only its text fields are shown.
    let report: serde_json::Value = serde_json::from_str(&member.report).unwrap_or_default();
    let text = |value: &serde_json::Value| Value::some_text(value.as_str().unwrap_or_default());
    push([
        Value::text("server"),
        Value::text("fine"),
        text(&report["server"]),
        text(&report["mode"]),
        Value::Null,
    ]);
    for finding in report["findings"].as_array().into_iter().flatten() {
        push([
            text(&finding["object"]),
            text(&finding["level"]),
            text(&finding["what"]),
            text(&finding["remedy"]),
            Value::Null,
        ]);
    }
}
