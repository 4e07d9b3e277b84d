//! Describes a restore command, so that an unfinished job is resumed only for the same request.

use holdfast_client::ControlApi;
use holdfast_types::{AsOf, Options, Timestamp};
use std::mem::take;

use super::{LATEST, RestoreInvocation};
use crate::args::RestoreTime;
use crate::one_shot::TypedRequest;

impl RestoreInvocation {
    /// Names the objects that the command restores, and their destination. Empty if it names none.
    pub(crate) fn name_objects(&self) -> String {
        let arguments = &self.arguments;
        let new_names = [
            &arguments.new_db_name,
            &arguments.into_db,
            &arguments.into_schema,
            &arguments.new_table_name,
        ];
        let names = arguments
            .target
            .database
            .iter()
            .chain(&arguments.target.table);
        let names: Vec<&str> = names
            .chain(new_names.into_iter().flatten())
            .map(String::as_str)
            .collect();
        names.join("\n")
    }

    /// Describes what the command asks for at this moment.
    pub(crate) async fn describe(&self, api: &dyn ControlApi, now: Timestamp) -> TypedRequest {
        let arguments = &self.arguments;
        // Its digest is stored, and has these apart from the other options.
        let mut others = arguments.options.parsed.clone();
        let rights = take(&mut others.rights);
        let switches = [
            take(&mut others.schema_only),
            take(&mut others.verify_data),
            !rights.grants,
            !rights.owners,
            arguments.fail_if_exists,
            rights.skip_missing_roles,
            take(&mut others.skip_missing_foreign_keys),
            take(&mut others.skip_missing_sequences),
            take(&mut others.skip_missing_sequence_owners),
        ];
        let options = (
            self.name_objects(),
            &arguments.subdir,
            &arguments.only,
            others.given(),
            switches,
        );
        let request = TypedRequest::of(&options);
        match &arguments.as_of {
            None | Some(RestoreTime::At(AsOf::Latest)) => {
                request.as_of(&self.find_newest(api).await, None)
            }
            // A relative time means a different instant in each run, so it never matches an earlier
            // job.
            Some(RestoreTime::At(AsOf::Ago(_))) => request.as_of(&now, None),
            Some(RestoreTime::At(AsOf::Time(time))) => request.as_of(time, Some(*time)),
            Some(time) => request.as_of(&time.to_string(), None),
        }
    }

    /// Whether the command is one without a cluster that means the end of the log.
    pub(super) fn needs_log_end(&self) -> bool {
        let arguments = &self.arguments;
        let is_latest = match &arguments.as_of {
            None => arguments.subdir == LATEST,
            Some(time) => matches!(time, RestoreTime::At(AsOf::Latest)),
        };
        is_latest && (arguments.to.is_some() || arguments.local)
    }

    /// Returns the ends of the newest backup, and perhaps of the log after it. The restore itself reports
    /// a chain that cannot be read.
    async fn find_newest(&self, api: &dyn ControlApi) -> Vec<String> {
        let shown = self.show_chain(api).await.unwrap_or_default();
        let of_backup = shown.layers.into_iter().map(|layer| layer.end).max();
        let of_log = shown.log_windows.into_iter().map(|window| window.end).max();
        of_backup.into_iter().chain(of_log).collect()
    }
}
