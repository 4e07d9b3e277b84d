//! Exports: states of databases that a client reads chunk by chunk from a worker.
//!
//! An export writes nothing, so it is not a job. Its state is only in the memory of the leader and
//! of one worker.

use holdfast_proto::{ExportOrder, WorkerRequest, v1};
use holdfast_types::{AsOf, Digest, ErrorCode, ExportPart, Fault, JobSpec, RestoreSpec, Target};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::jobs::restore::export_spec;
use crate::open_exports::OpenExport;
use crate::protection_records::record_read;
use crate::stored_location::for_worker;
use crate::worker_requests::ask_worker;
use crate::worker_requests::member_checks::no_leader;

/// How long an export stays open without being read.
const PATIENCE: Duration = Duration::from_secs(600);

/// The number of exports that may be open at once.
const MAX_OPEN: usize = 256;

pub(crate) async fn open(
    core: &Core,
    request: v1::OpenExportRequest,
) -> Result<v1::OpenExportResponse, Fault> {
    let term = core.current_term.handle().ok_or_else(no_leader)?.term;
    let (spec, notes) = export_spec(core, request).await?;
    let database = match &spec.target {
        Target::Databases(names) => names.first(),
        Target::Tables(names) => names.first().map(|table| &table.database),
        Target::Source => None,
    };
    // The export's name is random, because whoever knows the name may read the export.
    let mut secret = [0; 32];
    core.env.entropy.fill(&mut secret);
    let id = Digest::of(&secret);
    let now = core.env.clock.monotonic();
    let opened = v1::OpenExportResponse {
        export: id.to_string(),
        database: database.cloned().unwrap_or_default(),
        as_of: AsOf::from(spec.as_of).to_string(),
        notes,
    };
    let mut all = term.exports.0.lock();
    all.retain(|_, export| now.saturating_sub(export.used) < PATIENCE);
    if all.len() >= MAX_OPEN {
        return Err(Fault::new(
            ErrorCode::ResourceExhausted,
            format!("{MAX_OPEN} exports are open"),
        )
        .hint("try again in a few minutes"));
    }
    let export = OpenExport {
        spec: Arc::new(spec),
        used: now,
        is_recorded: false,
    };
    all.insert(id, export);
    Ok(opened)
}

pub(crate) async fn read(
    core: &Core,
    request: v1::ReadExportRequest,
) -> Result<v1::ExportChunk, Fault> {
    let term = core.current_term.handle().ok_or_else(no_leader)?.term;
    let part = Some(request.part.as_str()).filter(|part| !part.is_empty());
    let part = part
        .map(|name| ExportPart::read(name, request.table, request.compression))
        .transpose()?;
    let is_closed = || {
        Fault::not_found("the export is no longer open: the leader has changed, or it was not read for ten minutes").hint("run the command again")
    };
    let id: Digest = request.export.parse().map_err(|_| is_closed())?;
    let has_data = part
        .is_some_and(|part| ![ExportPart::Definitions, ExportPart::MissingRules].contains(&part));
    let (spec, was_recorded) = {
        let mut all = term.exports.0.lock();
        let export = all.get_mut(&id).ok_or_else(is_closed)?;
        let found = (Arc::clone(&export.spec), export.is_recorded);
        export.used = core.env.clock.monotonic();
        export.is_recorded |= has_data;
        if part.is_none() {
            all.remove(&id);
        }
        found
    };
    if has_data && !was_recorded {
        Box::pin(record_read(core, "export", &spec)).await;
    }
    let resolve = || {
        core.replica.read(|ledger| {
            for_worker(
                ledger,
                &core.config.cluster_key,
                &JobSpec::Restore(RestoreSpec::clone(&spec)),
            )
        })
    };
    let order = ExportOrder {
        id,
        spec: (request.chunk == 0).then(resolve).transpose()?,
        part,
        chunk: request.chunk,
        keys: request.keys,
    };
    let member = &spec.members.first().ok_or_else(is_closed)?.member;
    let request = WorkerRequest::Export(Box::new(order));
    // An encoded chunk is never empty, because it always has the field `fraction`.
    let report = ask_worker(core, &term, &member.locality, request).await?;
    v1::ExportChunk::decode(report)
        .map_err(|_| Fault::internal("cannot read a worker's chunk of an export"))
}
