//! Decides which databases a backup by a server's address saves.

use holdfast_client::v1;
use holdfast_postgres_local::OpenServer;
use holdfast_postgres_local::server_address::{MAINTENANCE, limit_to_database};
use holdfast_types::Fault;

use super::following;
use crate::args::{AppendTo, BackupArgs};
use crate::local_cluster::LocalCluster;
use crate::table_name::table_in;
use crate::typed_line;

/// The databases that exist only so that an address can name one, unless somebody uses them.
const PLACEHOLDERS: [&str; 3] = [MAINTENANCE, "template1", "defaultdb"];

/// Limits the target to what the address means by the database `named`, and qualifies table names.
/// Returns whether the backup may continue the chain that was followed before.
///
/// # Errors
/// The backup would save only an empty placeholder, although the server has other databases.
pub(super) async fn narrow(
    cluster: &LocalCluster,
    opened: &OpenServer,
    arguments: &mut BackupArgs,
    named: &str,
    collection: &str,
) -> Result<bool, Fault> {
    for table in &mut arguments.target.table {
        *table = table_in(named, table);
    }
    if !arguments.target.database.is_empty() || !arguments.target.table.is_empty() {
        return Ok(true);
    }
    if !PLACEHOLDERS.contains(&named) {
        arguments.target.database.push(named.to_owned());
        return Ok(true);
    }
    let mut others = opened.databases().await?;
    others.retain(|database| database != named && database != MAINTENANCE);
    let misses_all = !others.is_empty() && !opened.has_tables().await?;
    if limit_to_database(Some(named.to_owned())).is_none() {
        let continued = find_continued(cluster, arguments, collection).await?;
        let target = continued.and_then(|chain| chain.target);
        let continues_narrow = target.is_some_and(|target| target.databases == [named]);
        let is_all = others.is_empty() && opened.uses_maintenance_database().await?;
        if !continues_narrow && !is_all {
            return Ok(true);
        }
        // A follower starts its chains itself, so it can start one of the whole server.
        if misses_all && arguments.append.is_none() {
            return Ok(false);
        }
    }
    if misses_all {
        return Err(refuse_empty(named, &others));
    }
    arguments.target.database.push(named.to_owned());
    Ok(true)
}

fn refuse_empty(named: &str, others: &[String]) -> Fault {
    let hint = if named == MAINTENANCE {
        format!(
            "the chain has no other database; start one with all: {}",
            typed_line::again_as_start()
        )
    } else {
        "put the application's database into the address, or leave the database out to save all"
            .to_owned()
    };
    Fault::precondition(format!(
        "the backup would save only the empty database {named}, and not {}",
        others.join(", ")
    ))
    .hint(hint)
}

/// Returns the chain that the command continues, if the collection lists it.
async fn find_continued(
    cluster: &LocalCluster,
    arguments: &BackupArgs,
    collection: &str,
) -> Result<Option<v1::Chain>, Fault> {
    let subdir = match &arguments.append {
        Some(AppendTo::Latest) => None,
        Some(AppendTo::Subdir(subdir)) => Some(subdir.trim_matches('/').to_owned()),
        None => match following::job(cluster).await? {
            Some(job) if arguments.follow => Some(job.path),
            _ => return Ok(None),
        },
    };
    let request = v1::ListBackupsRequest {
        collection: collection.to_owned(),
        ..v1::ListBackupsRequest::default()
    };
    // The job itself reports a store that cannot be read, or waits for it.
    let listed = cluster
        .api()
        .list_backups(request)
        .await
        .unwrap_or_default();
    Ok(listed.chains.into_iter().find(|chain| match &subdir {
        Some(subdir) => chain.subdir == *subdir,
        None => chain.latest,
    }))
}
