//! Converts single arguments, such as times and table names, to the fields of a request.

use holdfast_client::{Zone, v1};
use holdfast_types::{AsOf, Fault, TableName};

use crate::args::TargetArgs;
use crate::context::Context;
use crate::table_name::split_name;

/// Converts an optional argument to its protocol form, which is empty if the argument was omitted.
pub(crate) fn wire_text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Prints the instant that a typed time resolves to, in this machine's time zone and with its
/// offset.
pub(crate) fn print_resolved_time(context: &Context, what: &str, time: Option<AsOf>) {
    let now = context.env.clock.now();
    if let Some(Ok(at)) = time.map(|time| time.instant(now)) {
        let shown = Zone::of_machine().show(at.wall);
        context.output.note(format!("{what} {shown}"));
    }
}

pub(crate) fn wire_target(target: &TargetArgs) -> Result<v1::Target, Fault> {
    let tables = target
        .table
        .iter()
        .map(|table| split_name(table).join(".").parse::<TableName>());
    let tables = tables.map(|table| table.map(|table| table.to_string()));
    Ok(v1::Target {
        databases: target.database.clone(),
        tables: tables.collect::<Result<_, _>>()?,
    })
}
