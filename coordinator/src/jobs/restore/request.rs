//! Reads and checks the request for a restore.

use holdfast_collection::BackupId;
use holdfast_proto::v1;
use holdfast_types::Millis;
use holdfast_types::{
    AsOf, Fault, Locality, Options, PointName, RequestKey, RestoreOptions, SourceKind, SourceName,
    Target, TimeRequest,
};

use super::members::{MemberMapping, read_choices};
use super::names::NewNames;
use crate::location::Collection;
use crate::read_keys::ReadKeys;
use crate::submit::target::read_target;
use crate::submit::{execution_locality, own_key};

/// What the state of a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateUse {
    /// A user gets it, so a shortfall stops the request.
    Result,
    /// The same, but the job goes on to a later state once it has closed the old database.
    Promotion,
    /// The same, but nothing is written, so no follower is waited for.
    DryRun,
    /// A standby starts from it. Any earlier state will do, because the standby's lag shows how much is missing.
    Standby,
}

/// A parsed restore request.
pub(super) struct RestoreRequest {
    pub(super) request: Option<RequestKey>,
    pub(super) collection: Collection,
    pub(super) subdir: String,
    pub(super) target: Target,
    pub(super) as_of: Option<AsOf>,
    /// The name that was given instead of a time.
    pub(super) point: Option<PointName>,
    pub(super) into_source: Option<SourceName>,
    /// The members that a dry run assumes for that source.
    pub(super) proposed_members: Vec<v1::Member>,
    pub(super) names: NewNames,
    /// The UTC offset in seconds for the time in the new names of tables whose names are taken.
    /// `None` refuses such a restore.
    pub(super) name_clock: Option<i32>,
    /// The full name that a dry run gave the only table.
    pub(super) expected_name: Option<String>,
    /// Whether to restore the last state that contains the target, if the newest state does not.
    pub(super) last_state: bool,
    pub(super) state_use: StateUse,
    /// Whether the cluster that follows the collection has just stored the server's last commits.
    pub(super) commits_are_collected: bool,
    /// Whether the point may lie in the collected log.
    pub(super) reads_log: bool,
    /// Whether the rows go to the caller, and not into a source.
    pub(super) is_export: bool,
    pub(super) options: RestoreOptions,
    pub(super) members: Vec<MemberMapping>,
    pub(super) execution_locality: Locality,
    pub(super) keys: ReadKeys,
}

impl RestoreRequest {
    pub(super) fn time_request(&self) -> TimeRequest {
        match (self.as_of, &self.point) {
            (_, Some(_)) => TimeRequest::Name,
            (None | Some(AsOf::Latest), None) => TimeRequest::Latest,
            (Some(_), None) => TimeRequest::Time,
        }
    }

    /// Returns whether the user named the chain to read.
    pub(super) fn names_chain(&self) -> bool {
        !self.subdir.eq_ignore_ascii_case("LATEST")
    }

    /// Returns whether the request means the server's own state, which the collection may not have yet.
    pub(super) fn needs_last_commits(&self) -> bool {
        self.as_of == Some(AsOf::Latest)
            && !self.names_backup()
            && !self.commits_are_collected
            && self.state_use != StateUse::Standby
    }

    /// Returns whether the user named one backup of a chain.
    pub(super) fn names_backup(&self) -> bool {
        self.subdir.parse::<BackupId>().is_ok()
    }
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

pub(super) fn read(
    request: v1::SubmitRestoreRequest,
    collection: Collection,
) -> Result<RestoreRequest, Fault> {
    let point: Option<PointName> = request.as_of.parse().ok();
    let options = request.read_options()?;
    let mut parsed = RestoreRequest {
        request: own_key(&request.request_key)?,
        collection,
        subdir: non_empty(request.subdir).unwrap_or_else(|| "LATEST".to_owned()),
        target: read_target(request.target)?,
        as_of: match non_empty(request.as_of) {
            // No backup reaches the present, but the newest state is the server's own.
            Some(text) if point.is_none() => match text.parse()? {
                AsOf::Ago(Millis(0)) => Some(AsOf::Latest),
                as_of => Some(as_of),
            },
            _ => None,
        },
        point,
        into_source: non_empty(request.into_source)
            .map(|text| text.parse())
            .transpose()?,
        proposed_members: request.proposed_members,
        names: NewNames {
            into_db: non_empty(request.into_db),
            into_schema: non_empty(request.into_schema),
            table: non_empty(request.new_table_name),
            database: non_empty(request.new_db_name),
        },
        name_clock: request.new_name_if_exists.then_some(request.utc_offset),
        expected_name: non_empty(request.expected_name),
        last_state: !options.strict,
        state_use: StateUse::Result,
        commits_are_collected: request.commits_are_collected,
        reads_log: true,
        is_export: false,
        options,
        members: read_choices(&request.members)?,
        execution_locality: execution_locality(&request.execution_locality)?,
        keys: ReadKeys::parse(request.encryption)?,
    };
    if parsed.time_request() == TimeRequest::Latest && !parsed.names_chain() {
        parsed.as_of = Some(AsOf::Latest);
    }
    parsed.names.check(&parsed.target)?;
    check_options(&parsed)?;
    Ok(parsed)
}

/// Checks the options that are valid only in certain combinations.
fn check_options(parsed: &RestoreRequest) -> Result<(), Fault> {
    let options = &parsed.options;
    let is_of_tables = matches!(parsed.target, Target::Tables(_));
    options.customer.check()?;
    let has_customer = !options.customer.is_empty();
    let has_mask = options.mask.is_some();
    let has_first_tables = !options.first_tables.is_empty();
    let mut given = options.values().into_iter();
    if let Some((option, _)) = given.find(|(option, _)| option.needs_tables && !is_of_tables) {
        let message = format!(
            "cannot use \"{}\" with whole databases: it is for tables",
            option.name
        );
        return Err(Fault::invalid(message).hint("leave the option out, or name tables"));
    }
    let refused = [
        (
            options.globals_only && (!options.globals || parsed.target != Target::Source),
            "cannot use \"globals_only\" with databases, tables or globals = false",
            "leave one of them out",
        ),
        (
            !has_mask && !options.mask_secret.is_empty(),
            "cannot use \"mask_secret\" without \"mask\"",
            "name the file of rules too",
        ),
        (
            has_mask && (has_first_tables || !options.condition.is_empty()),
            "cannot use \"mask\" with \"where\" or first tables",
            "leave one of them out; --for selects the rows of a masked copy",
        ),
        (
            !options.run_sql.is_empty() && (is_of_tables || has_first_tables),
            "cannot use \"run_sql\" with named tables or first tables: it runs before a whole database takes its name",
            "leave one of them out",
        ),
        (
            has_customer && is_of_tables,
            "cannot use \"for\" with named tables: a customer's rows are found through the whole database",
            "name the database, and exclude the tables that you do not want",
        ),
        (
            has_customer && (options.schema_only || has_first_tables || options.globals_only),
            "cannot use \"for\" with schema_only, globals_only or first tables",
            "leave one of them out",
        ),
        (
            has_customer && options.replace && !has_mask,
            "cannot use \"for\" with \"replace\": that would drop the rows of all other customers",
            "bring a customer back in place with `holdfast undo --for`, or restore into a new database",
        ),
        (
            !options.condition.is_empty() && (!is_of_tables || options.schema_only),
            "cannot use \"where\" without the rows of named tables",
            "name the tables whose rows it selects, and leave out schema_only",
        ),
        (
            has_first_tables && (is_of_tables || options.schema_only || options.globals_only),
            "cannot use \"first_tables\" without the rows of whole databases",
            "leave the option out, or restore databases with their rows",
        ),
        (
            options.replace && (is_of_tables || has_first_tables),
            "cannot use \"replace\" with tables or first tables: only a whole, complete database replaces another",
            "leave one of them out",
        ),
        (
            options.verify_data && !options.schema_only,
            "cannot use \"verify_backup_table_data\" without \"schema_only\"",
            "a restore that loads the rows verifies them anyway",
        ),
        (
            parsed.name_clock.is_some() && !is_of_tables,
            "cannot use \"new_name_if_exists\" with whole databases: it is for tables",
            "leave the option out, or give a database another name with new_db_name",
        ),
    ];
    match refused.into_iter().find(|(is_refused, ..)| *is_refused) {
        Some((_, message, hint)) => Err(Fault::invalid(message).hint(hint)),
        None => Ok(()),
    }
}

/// Checks the options that only some kinds of sources support.
pub(super) fn check_kind(parsed: &RestoreRequest, kind: SourceKind) -> Result<(), Fault> {
    if parsed.options.schema_only && !kind.descriptor().has_definitions {
        return Err(Fault::unsupported(format!(
                "cannot use \"schema_only\" with a source of kind {kind}: its tables consist only of rows"
            ),
        )
        .hint("verify the backup instead, which reads all of it and writes nothing"));
    }
    parsed.options.check_source(kind)?;
    parsed.names.check_kind(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_read_with_its_options() {
        let request = v1::SubmitRestoreRequest {
            from: "memory://c".into(),
            target: Some(v1::Target {
                databases: Vec::new(),
                tables: vec!["a.s.t".into()],
            }),
            into_schema: "x".into(),
            new_table_name: "y".into(),
            schema_only: true,
            members: vec!["m1=a".into()],
            ..v1::SubmitRestoreRequest::default()
        };
        let parsed = read(request.clone(), Collection::plain("memory://c")).expect("legal");
        assert_eq!(parsed.subdir, "LATEST");
        assert!(parsed.options.schema_only && parsed.members.len() == 1);
        assert!(check_kind(&parsed, SourceKind::Postgres).is_ok());
        let fault = check_kind(&parsed, SourceKind::Mvcc).expect_err("not known there");
        assert!(fault.message.contains("schema_only"), "{fault}");
        let plain = || v1::SubmitRestoreRequest {
            from: "memory://c".into(),
            ..v1::SubmitRestoreRequest::default()
        };
        for (request, option) in [
            (
                v1::SubmitRestoreRequest {
                    skip_missing_foreign_keys: true,
                    ..plain()
                },
                "skip_missing_foreign_keys",
            ),
            (
                v1::SubmitRestoreRequest {
                    grants: Some(false),
                    ..plain()
                },
                "grants",
            ),
            (
                v1::SubmitRestoreRequest {
                    owners: Some(false),
                    ..plain()
                },
                "owners",
            ),
        ] {
            let parsed = read(request, Collection::plain("memory://c")).expect("legal");
            assert!(check_kind(&parsed, SourceKind::Postgres).is_ok());
            let fault = check_kind(&parsed, SourceKind::Mvcc).expect_err("not known there");
            assert!(fault.message.contains(option), "{fault}");
        }
        for (change, text) in [
            (
                v1::SubmitRestoreRequest {
                    schema_only: false,
                    verify_backup_table_data: true,
                    ..request.clone()
                },
                "without \"schema_only\"",
            ),
            (
                v1::SubmitRestoreRequest {
                    skip_missing_sequences: true,
                    ..plain()
                },
                "\"skip_missing_sequences\" with whole databases",
            ),
            (
                v1::SubmitRestoreRequest {
                    target: None,
                    ..request.clone()
                },
                "cannot use \"into_schema\"",
            ),
            (
                v1::SubmitRestoreRequest {
                    members: vec!["=".into()],
                    ..request
                },
                "not a legal name",
            ),
        ] {
            let fault = read(change, Collection::plain("memory://c"))
                .err()
                .expect(text);
            assert!(fault.message.contains(text), "{fault}");
        }
    }
}
