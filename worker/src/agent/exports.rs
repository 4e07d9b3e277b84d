//! Exports that this worker computes, chunk by chunk, as fast as a client asks for them.

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_proto::{ExportOrder, v1};
use holdfast_source::{ExportPiece, Exporter, Notes};
use holdfast_types::{Digest, ErrorCode, ExportPart, Fault, JobSpec};
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

use crate::core::Core;
use crate::task::open_exporter;

/// How long one order waits for the first bytes of its chunk.
const WAIT: Duration = Duration::from_secs(15);

/// How long an export is kept while nobody reads it.
const PATIENCE: Duration = Duration::from_secs(600);

/// The number of exports that may be open at once.
const MAX_OPEN: usize = 16;

/// The size of the largest piece, and the number of pieces in a chunk. As many are computed ahead.
const PIECE_BYTES: usize = 1 << 20;
const PIECES: usize = 4;

/// The last element is `None`, or an error.
type Pieces = mpsc::Receiver<Result<Option<ExportPiece>, Fault>>;

/// A part that is being read.
struct Reading {
    part: ExportPart,
    pieces: Pieces,
    /// The data that did not fit into the last chunk.
    rest: Option<ExportPiece>,
    fraction: f64,
    /// The last chunk and its number, kept because the response may have been lost.
    last: Option<(u64, Bytes)>,
}

struct OpenExport {
    exporter: Arc<dyn Exporter>,
    notes: Notes,
    reading: tokio::sync::Mutex<Option<Reading>>,
}

type ByName = BTreeMap<Digest, (Arc<OpenExport>, Arc<Notify>)>;

/// The open exports.
#[derive(Default)]
pub(crate) struct RunningExports(Arc<Mutex<ByName>>);

impl std::fmt::Debug for RunningExports {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Exports").finish_non_exhaustive()
    }
}

fn lost() -> Fault {
    Fault::not_found("the worker that computed the export has stopped, or has given it up")
        .hint("run the command again")
}

impl RunningExports {
    /// Returns the encoded chunk that an order asks for.
    pub(crate) async fn read(&self, shared: &Core, order: &ExportOrder) -> Result<Bytes, Fault> {
        let Some(part) = order.part else {
            self.0.lock().remove(&order.id);
            return Ok(v1::ExportChunk {
                is_last: true,
                ..Default::default()
            }
            .encode_to_vec()
            .into());
        };
        let export = self.find_or_open(shared, order).await?;
        let mut slot = export.reading.lock().await;
        if order.chunk == 0 {
            *slot = Some(Reading::start(
                Arc::clone(&export.exporter),
                part,
                order.keys.clone(),
            ));
        }
        let reading = slot
            .as_mut()
            .filter(|reading| reading.part == part)
            .ok_or_else(lost)?;
        match &reading.last {
            Some((number, chunk)) if *number == order.chunk => return Ok(chunk.clone()),
            Some((number, _)) if *number + 1 != order.chunk => return Err(lost()),
            _ => {}
        }
        let mut chunk = match reading.next_chunk().await {
            Ok(chunk) => chunk,
            Err(fault) => {
                // The part is dropped, so the error is made permanent. Otherwise a client would
                // repeat the call, and only learn that the part is gone.
                *slot = None;
                return Err(if fault.is_retryable() {
                    Fault {
                        code: ErrorCode::FailedPrecondition,
                        ..fault
                    }
                } else {
                    fault
                });
            }
        };
        for note in export.notes.take_all() {
            if let Some(kind) = &note.kind {
                chunk
                    .typed_notes
                    .push(v1::TypedNote::new(note.text.clone(), kind));
            }
            if note.is_problem {
                chunk.problems.push(note.text)
            } else {
                chunk.notes.push(note.text)
            }
        }
        let encoded = Bytes::from(chunk.encode_to_vec());
        reading.last = Some((order.chunk, encoded.clone()));
        Ok(encoded)
    }

    async fn find_or_open(
        &self,
        shared: &Core,
        order: &ExportOrder,
    ) -> Result<Arc<OpenExport>, Fault> {
        if let Some((export, used)) = self.0.lock().get(&order.id) {
            used.notify_one();
            return Ok(Arc::clone(export));
        }
        let Some(JobSpec::Restore(spec)) = &order.spec else {
            return Err(lost());
        };
        if self.0.lock().len() >= MAX_OPEN {
            let message = format!("this worker is already computing {MAX_OPEN} exports");
            return Err(Fault::new(ErrorCode::ResourceExhausted, message)
                .hint("try again in a few minutes"));
        }
        let (exporter, notes) = open_exporter(shared, spec).await?;
        let export = Arc::new(OpenExport {
            exporter,
            notes,
            reading: Default::default(),
        });
        let used = Arc::default();
        self.0
            .lock()
            .insert(order.id, (Arc::clone(&export), Arc::clone(&used)));
        tokio::task::spawn_local(close_when_idle(Arc::downgrade(&self.0), order.id, used));
        Ok(export)
    }
}

async fn close_when_idle(all: Weak<Mutex<ByName>>, id: Digest, used: Arc<Notify>) {
    while tokio::time::timeout(PATIENCE, used.notified())
        .await
        .is_ok()
    {}
    if let Some(all) = all.upgrade() {
        all.lock().remove(&id);
    }
}

impl Reading {
    /// Starts computing a part. Dropping the result stops the computation.
    fn start(exporter: Arc<dyn Exporter>, part: ExportPart, keys: Vec<Bytes>) -> Self {
        let (sender, pieces) = mpsc::channel(PIECES);
        tokio::task::spawn_local(async move {
            let sink = async |piece| sender.send(Ok(Some(piece))).await.map_err(|_| lost());
            let mut stream = exporter.read_by_keys(part, keys);
            let computing = async {
                while let Some(piece) = stream.try_next().await? {
                    sink(piece).await?;
                }
                Ok(None)
            };
            tokio::select! {
                biased;
                () = sender.closed() => {}
                end = computing => {
                    // The send fails only if nobody reads the part any more.
                    let _ = sender.send(end).await;
                }
            }
        });
        Self {
            part,
            pieces,
            rest: None,
            fraction: f64::MIN_POSITIVE,
            last: None,
        }
    }

    async fn next_chunk(&mut self) -> Result<v1::ExportChunk, Fault> {
        let mut chunk = v1::ExportChunk::default();
        let mut bytes = 0;
        while bytes < PIECES * PIECE_BYTES {
            let mut piece = match self.rest.take() {
                Some(rest) => rest,
                None => {
                    // Once there is something to send, wait only for what is nearly ready.
                    let wait = if chunk.pieces.is_empty() {
                        WAIT
                    } else {
                        Duration::from_millis(20)
                    };
                    let Ok(next) = tokio::time::timeout(wait, self.pieces.recv()).await else {
                        break;
                    };
                    let Some(piece) = next.ok_or_else(lost)?? else {
                        (chunk.is_last, self.fraction) = (true, 1.0);
                        break;
                    };
                    piece
                }
            };
            let data = piece.data.split_to(piece.data.len().min(PIECE_BYTES));
            bytes += data.len() + piece.file.len() + 16;
            self.fraction = self.fraction.max(piece.fraction);
            chunk.pieces.push(v1::ExportPiece {
                file: piece.file.clone(),
                data,
            });
            self.rest = Some(piece).filter(|rest| !rest.data.is_empty());
        }
        Ok(v1::ExportChunk {
            fraction: self.fraction,
            ..chunk
        })
    }
}
