//! Prints the lines that a mask lacks. A worker refuses such a mask too, but its error has no room for a whole schema.

use futures::TryStreamExt;
use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::MissingRules;
use holdfast_source::{Exporter, Notes, ShortfallKind};
use holdfast_types::{ExportPart, Fault, RestoreOptions};
use parking_lot::Mutex;
use serde_json::json;

use crate::context::Context;
use crate::export::RemoteExport;
use crate::output::StepDisplay;

/// The mask, and the options that decide which tables have rows and so need rules.
const DRAFT_OPTIONS: [&str; 5] = [
    "mask",
    "exclude_databases",
    "exclude_schemas",
    "exclude_tables",
    "exclude_table_data",
];

/// Like [`check_export`], for a restore.
pub(crate) async fn check_restore(
    context: &Context,
    api: &dyn ControlApi,
    restore: &v1::SubmitRestoreRequest,
) -> Result<(), Fault> {
    let export = v1::OpenExportRequest {
        from: restore.from.clone(),
        more_from: restore.more_from.clone(),
        subdir: restore.subdir.clone(),
        target: restore.target.clone(),
        as_of: restore.as_of.clone(),
        encryption: restore.encryption.clone(),
        options: restore.options.clone(),
        member: String::new(),
    };
    check_export(context, api, export).await
}

/// Prints a draft and fails, if the request has a mask that lacks rules.
pub(crate) async fn check_export(
    context: &Context,
    api: &dyn ControlApi,
    mut request: v1::OpenExportRequest,
) -> Result<(), Fault> {
    let options = request.options.get_or_insert_default();
    let given = options.apply_to(RestoreOptions::default())?;
    if given.mask.is_none() {
        return Ok(());
    }
    // The contents of single tables do not say whose partitions they are.
    if request
        .target
        .as_ref()
        .is_some_and(|target| !target.tables.is_empty())
    {
        return Ok(());
    }
    options
        .given
        .retain(|option| DRAFT_OPTIONS.contains(&option.name.as_str()));
    // Any state will do for a draft.
    let lacks = [
        ShortfallKind::Rows,
        ShortfallKind::LastCommits,
        ShortfallKind::OlderState,
    ]
    .map(|kind| kind.name());
    options.given.push(v1::JobOption {
        name: "accept".to_owned(),
        values: given.accept.into_iter().chain(lacks).collect(),
    });
    // The request itself reports why its backup cannot be read.
    let Ok(Some(missing)) = Box::pin(read_missing(context, api, request)).await else {
        return Ok(());
    };
    let view = json!({ "missing_rules": missing.draft });
    context
        .output
        .result(&view, || missing.draft.trim_end().to_owned());
    let hint = "add the printed lines to the mask, as with `>> FILE`; read each `keep`";
    Err(missing.refuse().hint(hint))
}

async fn read_missing(
    context: &Context,
    api: &dyn ControlApi,
    request: v1::OpenExportRequest,
) -> Result<Option<MissingRules>, Fault> {
    let export = RemoteExport {
        api,
        id: api.open_export(request).await?.export,
        notes: Notes::default(),
        progress: StepDisplay::new(context.output, "checking the mask"),
        data_time: Mutex::default(),
    };
    let pieces = export
        .read(ExportPart::MissingRules)
        .map_ok(|piece| Vec::from(piece.data));
    let json = pieces.try_concat().await;
    export.progress.finish();
    export.close().await;
    serde_json::from_slice(&json?).map_err(|error| Fault::internal(error.to_string()))
}
