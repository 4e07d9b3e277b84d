//! Finds the names in a backup's target that do not exist on the server.

use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::{Fault, TableName, Target};
use std::collections::{BTreeMap, BTreeSet};

use crate::PostgresMember;

/// Selects the names (`$1`) and name prefixes (`$2`) that match no relation that can be backed up.
const MISSING: &str = include_str!("missing_names/missing.sql");

/// See [`holdfast_source::LoggedSource::missing`].
pub(crate) async fn missing(
    member: &PostgresMember,
    target: &Target,
) -> Result<Vec<TableName>, Fault> {
    let mut requested: BTreeMap<&str, Vec<&TableName>> = BTreeMap::new();
    let databases: Vec<TableName>;
    let names = match target {
        Target::Source => return Ok(Vec::new()),
        Target::Databases(names) => {
            databases = names.iter().map(TableName::of_database).collect();
            &databases
        }
        Target::Tables(names) => names,
    };
    for name in names {
        requested.entry(&name.database).or_default().push(name);
    }
    let session = Session::connect(&member.env, &member.dsn, Purpose::Control).await?;
    let rows = session
        .query(
            "SELECT datname::text FROM pg_catalog.pg_database WHERE datconnlimit <> -2",
            &[],
        )
        .await?;
    let present: BTreeSet<String> = rows.iter().map(|row| row.get(0)).collect();
    // The backup is planned next.
    member.idle.give_back(session);
    let mut missing = Vec::new();
    for (database, names) in requested {
        if present.contains(database) {
            missing.extend(missing_tables(member, database, &names).await?);
        } else {
            missing.extend(names.into_iter().cloned());
        }
    }
    Ok(missing)
}

async fn missing_tables(
    member: &PostgresMember,
    database: &str,
    names: &[&TableName],
) -> Result<Vec<TableName>, Fault> {
    // A named database may be empty. A named schema may not, because that is indistinguishable from
    // a misspelling.
    let requested = names.iter().map(|name| name.table.as_str());
    let requested = requested.filter(|table| !table.is_empty() && *table != "*");
    let (patterns, tables): (Vec<&str>, Vec<&str>) =
        requested.partition(|table| table.ends_with(".*"));
    if patterns.is_empty() && tables.is_empty() {
        return Ok(Vec::new());
    }
    let prefixes: Vec<&str> = patterns
        .iter()
        .map(|pattern| pattern.trim_end_matches('*'))
        .collect();
    let session = member.control(database).await?;
    let rows = session.query(MISSING, &[&tables, &prefixes]).await?;
    Ok(rows
        .iter()
        .map(|row| TableName {
            database: database.to_owned(),
            table: row.get("wanted"),
        })
        .collect())
}
