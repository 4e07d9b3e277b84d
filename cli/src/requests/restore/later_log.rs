//! Asks at a terminal before a restore leaves out the collected log.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{AsOf, TableName, Timestamp};
use std::io::{BufRead, Write, stderr, stdin};

use super::RestoreInvocation;
use crate::args::RestoreTime;
use crate::context::Context;

impl RestoreInvocation {
    /// Offers to restore as of `latest`, if the command gives no time and the log
    /// continues after the last backup.
    pub(crate) async fn offer_later_log(&mut self, context: &Context, api: &dyn ControlApi) {
        let arguments = &self.arguments;
        let is_open = arguments.as_of.is_none() && !arguments.dry_run && !arguments.schema_only;
        if !is_open || !context.output.can_ask() {
            return;
        }
        let request = v1::ShowBackupRequest {
            log_windows: true,
            ..self.chain(&arguments.subdir)
        };
        // The restore itself reports a chain that cannot be read.
        let shown = api.show_backup(request).await.unwrap_or_default();
        let tables = arguments.target.table.iter();
        let tables = tables.filter_map(|name| name.parse::<TableName>().ok());
        let mut databases = arguments.target.database.clone();
        databases.extend(tables.map(|table| table.database));
        let Some((end, until)) = find_later_log(&shown, &databases) else {
            return;
        };
        let _ = write!(
            stderr().lock(),
            "The last backup ended at {end}, and Holdfast has saved the commits until {until}.\nRestore those commits too? [Y/n] "
        );
        let mut answer = String::new();
        let _ = stdin().lock().read_line(&mut answer);
        if !answer.trim_start().starts_with(['n', 'N']) {
            self.arguments.as_of = Some(RestoreTime::At(AsOf::Latest));
        }
    }
}

/// Returns the end of the last backup and of the log after it, for some databases or else all.
fn find_later_log(
    shown: &v1::ShowBackupResponse,
    databases: &[String],
) -> Option<(Timestamp, Timestamp)> {
    let window =
        |window: &v1::LogWindow| Some((window.start.parse().ok()?, window.end.parse().ok()?));
    let newest = shown.log_windows.iter().filter_map(window).max()?.0;
    let windows = shown.log_windows.iter();
    let own = windows.filter(|window| databases.is_empty() || databases.contains(&window.database));
    let (end, until) = own
        .filter_map(window)
        .filter(|window| window.0 == newest)
        .min()?;
    let is_last = shown
        .layers
        .last()?
        .end
        .parse()
        .is_ok_and(|last: Timestamp| last < until);
    is_last.then_some((end, until))
}
