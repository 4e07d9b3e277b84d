//! Runs the checks of `protect` for a declared schedule, before the cluster has its server or its store.

use holdfast_client::setup::{ExistingBackups, Review, UNLIMITED_WAL, test_store};
use holdfast_client::{ControlApi, v1};
use holdfast_proto::wire_to_fault;
use holdfast_types::Fault;
use holdfast_types::check::{Lack, Need};

use super::declaration::Declaration;
use super::declared_schedule::DeclaredSchedule;

/// Checks that a worker can log in to each member.
pub(super) async fn check_login(
    api: &dyn ControlApi,
    server: &v1::RegisterSourceRequest,
) -> Result<(), Fault> {
    let request = v1::CheckSourceRequest {
        name: server.name.clone(),
        proposed: Some(server.clone()),
        // Asking for any one database takes one login. A whole check would visit each database, while the followers
        // still wait for the new password.
        target: Some(v1::Target {
            databases: vec!["postgres".to_owned()],
            ..v1::Target::default()
        }),
        ..v1::CheckSourceRequest::default()
    };
    for member in api.check_source(request).await?.members {
        if let Some(fault) = member.fault {
            return Err(wire_to_fault(fault));
        }
    }
    Ok(())
}

pub(super) fn describe_lack(lack: &Lack) -> String {
    let database = lack
        .database
        .as_ref()
        .map(|name| format!("database {name}: "));
    let remedy = lack
        .remedy
        .as_ref()
        .map(|remedy| format!("; to mend it: {remedy}"));
    format!(
        "{}{}{}",
        database.unwrap_or_default(),
        lack.what,
        remedy.unwrap_or_default()
    )
}

/// Checks that a server has all that a schedule needs.
pub(super) async fn review_server(
    api: &dyn ControlApi,
    server: &v1::RegisterSourceRequest,
    schedule: &DeclaredSchedule,
) -> Result<Review, Fault> {
    let protection = &schedule.protection;
    let review = protection
        .review_proposed(api, Some(server.clone()))
        .await?;
    let mut missing: Vec<String> = review.missing.iter().map(describe_lack).collect();
    if review
        .missing
        .iter()
        .any(|lack| lack.need == Need::SlotLimit)
    {
        missing.push(format!(
            "to go on without that limit, write accept = [\"{UNLIMITED_WAL}\"]"
        ));
    }
    for name in &protection.databases {
        if missing.is_empty()
            && server.kind == "postgres"
            && review.databases.iter().all(|found| found.database != *name)
        {
            missing.push(format!("the server has no database {name}"));
        }
    }
    if missing.is_empty() {
        Ok(review)
    } else {
        Err(Fault::precondition(missing.join("\n")))
    }
}

/// Tests a schedule's stores. A store of a locality is left out, because the other workers need not reach it.
pub(super) async fn test_stores(
    api: &dyn ControlApi,
    fleet: &Declaration,
    schedule: &DeclaredSchedule,
) -> Result<(), Fault> {
    for store in schedule
        .list_stores()
        .filter(|store| !store.contains("LOCALITY="))
    {
        let tested = test_store(api, &fleet.resolve_store(store)?).await;
        tested.map_err(|fault| fault.context(format_args!("the store {store} cannot be used")))?;
    }
    Ok(())
}

/// Finds out what a new schedule's collection has. Backups that are not the schedule's own are refused by default.
pub(super) async fn check_collection(
    api: &dyn ControlApi,
    fleet: &Declaration,
    schedule: &DeclaredSchedule,
) -> Result<ExistingBackups, Fault> {
    let DeclaredSchedule {
        request,
        protection,
    } = schedule;
    let into = fleet.resolve_store(&request.into)?;
    let existing = protection
        .find_existing(api, &into, request.encryption.as_ref())
        .await?;
    let why = match &existing {
        ExistingBackups::None | ExistingBackups::Same { .. } => return Ok(existing),
        _ if request.ignore_existing_backups => return Ok(existing),
        ExistingBackups::OtherKeys => "that this passphrase or key does not open".to_owned(),
        ExistingBackups::Unencrypted => "that are not encrypted".to_owned(),
        ExistingBackups::OtherContent { source, .. } if *source == request.source => {
            "of other databases".to_owned()
        }
        ExistingBackups::OtherContent { source, .. } => format!("of the server {source}"),
    };
    // The setting is named in the message, because a hint would rewrite the name as a flag.
    let fault = Fault::precondition(format!(
        "the collection {} has backups {why}, and the entry lacks ignore_existing_backups = true",
        request.into
    ));
    Err(fault.hint(match existing {
        ExistingBackups::OtherKeys => {
            "if the key has changed since the last full backup, apply with the former key first"
        }
        _ => "correct the entry, or add that setting to start beside those backups",
    }))
}
