//! Resolves table names that lack their database or schema.

use holdfast_client::v1;
use holdfast_types::{Fault, printable};
use std::collections::BTreeSet;

use crate::context::Context;
use crate::table_name::{split_name, table_in};

/// The number of dots in a fully qualified PostgreSQL table name.
const DOTS: usize = 2;

/// Qualifies each table name that matches exactly one table of the backup, and prints the result.
/// `show` describes the backup's chain.
pub(crate) async fn complete_tables(
    context: &Context,
    names: &mut [String],
    show: impl Future<Output = Result<v1::ShowBackupResponse, Fault>>,
) -> Result<(), Fault> {
    if names.iter().all(|table| split_name(table).len() > DOTS) {
        return Ok(());
    }
    let tables = show
        .await?
        .layers
        .into_iter()
        .flat_map(|layer| layer.tables);
    let tables = tables.filter(|table| !table.table.is_empty());
    let held: BTreeSet<String> = tables
        .map(|table| format!("{}.{}", table.database, table.table))
        .collect();
    for table in names {
        if let Some(whole) = whole_name(table, &held)? {
            context
                .output
                .note(printable(&format!("table {table} resolves to {whole}")));
            *table = whole;
        }
    }
    Ok(())
}

/// Resolves a name to a table of the backup, or to the tables of a schema. Returns `None` if the
/// name is already qualified or cannot be resolved.
fn whole_name(typed: &str, held: &BTreeSet<String>) -> Result<Option<String>, Fault> {
    let databases = held.iter().filter_map(|table| table.split('.').next());
    let databases: BTreeSet<&str> = databases.collect();
    let parts = split_name(typed);
    let (first, last) = match parts.as_slice() {
        [last] => ("", last.as_str()),
        [first, last] => (first.as_str(), last.as_str()),
        _ => return Ok(None),
    };
    let is_database = databases.contains(first);
    if held.contains(&parts.join(".")) || is_database && last == "*" {
        return Ok(None);
    }
    let find = |is_of_schema: bool| -> BTreeSet<String> {
        let is_meant = |table: &&String| {
            let Some((database, own)) = table.split_once('.') else {
                return false;
            };
            let (schema, name) = own.split_once('.').unwrap_or(("", own));
            let home = if is_of_schema { schema } else { database };
            match first {
                "" => name == last,
                _ => home == first && (name == last || last == "*"),
            }
        };
        let found = held.iter().filter(is_meant);
        match last {
            "*" => found
                .filter_map(|table| Some(format!("{}.*", table.rsplit_once('.')?.0)))
                .collect(),
            _ => found.cloned().collect(),
        }
    };
    // As in pg_dump, the qualifier is a schema if one of that name exists.
    let mut found = find(true);
    if found.is_empty() {
        found = find(false);
    }
    // As in pg_dump, a table in the public schema takes precedence.
    let public = found.iter().filter(|table| table.contains(".public."));
    let public: Vec<&String> = public.collect();
    let found: Vec<&String> = found.iter().collect();
    match (found.as_slice(), public.as_slice()) {
        ([only], _) | (_, [only]) => Ok(Some((*only).clone())),
        ([], _) => Ok(match databases.first() {
            Some(only) if databases.len() == 1 && !is_database => Some(table_in(only, typed)),
            _ => None,
        }),
        _ => {
            let names: Vec<&str> = found.iter().map(|name| name.as_str()).collect();
            let what = format!(
                "{} is ambiguous: it matches {}",
                typed.escape_debug(),
                names.join(", ")
            );
            Err(Fault::invalid(what).hint("give the table's full name"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_found_by_the_part_of_their_name_that_is_known() {
        let set = |names: &[&str]| -> BTreeSet<String> {
            names.iter().map(ToString::to_string).collect()
        };
        let shop = set(&[
            "shop.public.orders",
            "shop.audit.orders",
            "shop.audit.log",
            "shop.old.log",
        ]);
        for (typed, whole) in [
            ("orders", Some("shop.public.orders")),
            ("audit.orders", Some("shop.audit.orders")),
            ("shop.orders", Some("shop.public.orders")),
            ("audit.*", Some("shop.audit.*")),
            ("shop.*", None),
            ("shop.public.orders", None),
            ("lines", Some("shop.public.lines")),
            ("shop.lines", None),
        ] {
            let found = whole_name(typed, &shop).expect(typed);
            assert_eq!(found.as_deref(), whole, "{typed}");
        }
        let fault = whole_name("log", &shop).expect_err("two");
        assert!(fault.message.contains("shop.audit.log"), "{fault}");
        let twice = set(&["shop.public.orders", "shop.shop.orders"]);
        let found = whole_name("shop.orders", &twice).expect("one of a schema");
        assert_eq!(found.as_deref(), Some("shop.shop.orders"));
        let both = set(&["bank.accounts", "shop.public.orders"]);
        for (typed, whole) in [
            ("bank.accounts", None),
            ("orders", Some("shop.public.orders")),
            ("lines", None),
        ] {
            let found = whole_name(typed, &both).expect(typed);
            assert_eq!(found.as_deref(), whole, "{typed}");
        }
    }
}
