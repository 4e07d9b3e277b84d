//! An object under construction. It is packed off the event loop while the source keeps reading.

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_env::Env;
use holdfast_types::Fault;
use std::task::Poll;

use super::misused;
use crate::bounds::MAX_LOGGED_OBJECT_BYTES;

/// The data written to an object so far.
struct DraftContents<W> {
    writer: W,
    chunks: Vec<Bytes>,
    stored: u64,
}

impl<W> DraftContents<W> {
    fn take(&mut self, chunk: Bytes) -> Result<(), Fault> {
        self.stored = self.stored.saturating_add(chunk.len() as u64);
        if self.stored > MAX_LOGGED_OBJECT_BYTES {
            return Err(misused("wrote an object larger than the maximum part size"));
        }
        if !chunk.is_empty() {
            self.chunks.push(chunk);
        }
        Ok(())
    }
}

/// Whether a draft can take more rows.
enum DraftState<W> {
    Ready(DraftContents<W>),
    Packing(BoxFuture<'static, Result<DraftContents<W>, Fault>>),
    /// A call was abandoned or failed.
    Lost,
}

/// A row object that is being packed. At most one packing step runs at a time, and the next one
/// waits for it.
pub(crate) struct ObjectDraft<W> {
    env: Env,
    state: DraftState<W>,
}

impl<W: Send + 'static> ObjectDraft<W> {
    pub(crate) fn new(env: &Env, writer: W) -> Self {
        let contents = DraftContents {
            writer,
            chunks: Vec::new(),
            stored: 0,
        };
        Self {
            env: env.clone(),
            state: DraftState::Ready(contents),
        }
    }

    async fn contents(&mut self) -> Result<DraftContents<W>, Fault> {
        match std::mem::replace(&mut self.state, DraftState::Lost) {
            DraftState::Ready(contents) => Ok(contents),
            DraftState::Packing(packing) => packing.await,
            DraftState::Lost => Err(misused("continued writing an object that was lost")),
        }
    }

    /// Starts a packing step once the previous one has ended. The step returns finished bytes. Its
    /// outcome surfaces in the next call.
    pub(crate) async fn begin(
        &mut self,
        work: impl FnOnce(&mut W) -> Result<Bytes, Fault> + Send + 'static,
    ) -> Result<(), Fault> {
        let mut contents = self.contents().await?;
        let env = self.env.clone();
        let packing = async move {
            let work = move || {
                let chunk = work(&mut contents.writer)?;
                contents.take(chunk)?;
                Ok(contents)
            };
            env.blocking(work).await
        };
        let mut packing = packing.boxed();
        // Polling the future once starts it.
        self.state = match futures::poll!(&mut packing) {
            Poll::Ready(contents) => DraftState::Ready(contents?),
            Poll::Pending => DraftState::Packing(packing),
        };
        Ok(())
    }

    /// Returns the object's bytes and the summary that `finish` returns with the last chunk.
    /// Returns `None` if `finish` does.
    pub(crate) async fn finish<S: Send + 'static>(
        mut self,
        finish: impl FnOnce(W) -> Result<Option<(Bytes, S)>, Fault> + Send + 'static,
    ) -> Result<Option<(Vec<Bytes>, S)>, Fault> {
        let mut contents = self.contents().await?;
        let work = move || {
            let finished = finish(contents.writer)?;
            Ok(finished.map(|(chunk, summary)| {
                contents.chunks.push(chunk);
                (contents.chunks, summary)
            }))
        };
        self.env.blocking(work).await
    }
}
