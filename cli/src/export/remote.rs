//! An export that is read through the control API.

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_client::{ControlApi, v1};
use holdfast_source::{ExportPiece, Exporter, Notes};
use holdfast_types::{ExportPart, Fault, NoteKind, Timestamp};
use parking_lot::Mutex;

use crate::output::StepDisplay;

/// An open export.
pub(crate) struct RemoteExport<'a> {
    pub(crate) api: &'a dyn ControlApi,
    /// As in the answer to `OpenExport`.
    pub(crate) id: String,
    /// Receives the worker's notes and problems.
    pub(crate) notes: Notes,
    pub(crate) progress: StepDisplay,
    /// The time that the data has, once the worker has found that it is not the requested one.
    pub(crate) data_time: Mutex<Option<Timestamp>>,
}

impl RemoteExport<'_> {
    /// Frees the worker. If that fails, the export ends by itself.
    pub(crate) async fn close(&self) {
        let request = v1::ReadExportRequest {
            export: self.id.clone(),
            ..v1::ReadExportRequest::default()
        };
        let _ = self.api.read_export(request).await;
    }

    async fn read_chunk(
        &self,
        part: ExportPart,
        chunk: u64,
        keys: Vec<Bytes>,
    ) -> Result<v1::ExportChunk, Fault> {
        let (table, compression) = match part {
            ExportPart::Rows(table) => (table, 0),
            ExportPart::Archive(_, level) => (0, level),
            _ => (0, 0),
        };
        let request = v1::ReadExportRequest {
            export: self.id.clone(),
            part: part.name().to_owned(),
            table,
            compression,
            chunk,
            keys,
        };
        let answer = self.api.read_export(request).await?;
        for note in &answer.notes {
            match answer.find_note_kind(note) {
                Some(NoteKind::DataAsOf(time)) => *self.data_time.lock() = Some(time),
                _ => self.notes.add(note),
            }
        }
        for problem in &answer.problems {
            self.notes.problem(problem, None)?;
        }
        self.progress.show_fraction(answer.fraction);
        Ok(answer)
    }
}

impl Exporter for RemoteExport<'_> {
    fn read(&self, part: ExportPart) -> BoxStream<'_, Result<ExportPiece, Fault>> {
        self.read_by_keys(part, Vec::new())
    }

    fn read_by_keys(
        &self,
        part: ExportPart,
        keys: Vec<Bytes>,
    ) -> BoxStream<'_, Result<ExportPiece, Fault>> {
        let chunks = stream::try_unfold(Some((0, keys)), move |next| async move {
            let Some((number, keys)) = next else {
                return Ok::<_, Fault>(None);
            };
            let chunk = self.read_chunk(part, number, keys).await?;
            let fraction = chunk.fraction;
            let pieces = chunk.pieces.into_iter().map(move |piece| {
                Ok(ExportPiece {
                    file: piece.file,
                    data: piece.data,
                    fraction,
                })
            });
            Ok(Some((
                stream::iter(pieces),
                (!chunk.is_last).then_some((number + 1, Vec::new())),
            )))
        });
        chunks.try_flatten().boxed()
    }
}
