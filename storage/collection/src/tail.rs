//! Partial reads of objects. Fetches the header, footer and trailer of an indexed file in as few
//! requests as possible.

use bytes::Bytes;
use holdfast_format::{Frame, SpanTail};
use holdfast_types::Fault;
use object_store::path::Path;
use std::ops::Range;

use crate::store::{CollectionStore, damaged};

/// An object that is open for partial reads.
#[derive(Debug)]
pub(crate) struct ObjectFrame {
    /// The framing needed to decode a range.
    pub(crate) frame: Frame,
    /// The first bytes of the content, if they were fetched with the frame.
    start: Bytes,
}

/// The last bytes of a file.
#[derive(Debug)]
pub(crate) struct FileTail {
    pub(crate) bytes: Bytes,
    /// The length of the file.
    pub(crate) length: u64,
    /// The object that stores the file.
    pub(crate) opened: ObjectFrame,
}

impl CollectionStore {
    /// Opens an object with this stored length for partial reads. An unencrypted object needs no
    /// request. An encrypted one needs one, which also fetches the start of the content.
    pub(crate) async fn open_object(&self, at: &Path, stored: u64) -> Result<ObjectFrame, Fault> {
        let envelope = self.envelope();
        let bytes = match envelope.start_length().min(stored) {
            0 => Bytes::new(),
            start => self.get_range(at, Some(stored), 0..start).await?,
        };
        let (frame, start) = envelope.open_start(at.as_ref(), &bytes, stored)?;
        Ok(ObjectFrame { frame, start })
    }

    /// Reads a range of an object's content.
    pub(crate) async fn get_clear(
        &self,
        at: &Path,
        frame: &Frame,
        range: Range<u64>,
    ) -> Result<Bytes, Fault> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let bytes = self
            .get_range(at, Some(frame.stored()), frame.cover(&range))
            .await?;
        if !self.envelope().is_sealed() {
            return frame.open(&range, bytes);
        }
        let frame = frame.clone();
        self.env().blocking(move || frame.open(&range, bytes)).await
    }

    /// Like [`CollectionStore::get_clear`], but uses the already fetched start if it covers the
    /// range.
    async fn get_part(
        &self,
        at: &Path,
        opened: &ObjectFrame,
        range: Range<u64>,
    ) -> Result<Bytes, Fault> {
        let known = usize::try_from(range.start)
            .ok()
            .zip(usize::try_from(range.end).ok());
        match known {
            Some((start, end)) if start <= end && end <= opened.start.len() => {
                Ok(opened.start.slice(start..end))
            }
            _ => self.get_clear(at, &opened.frame, range).await,
        }
    }

    /// Reads the end of a file, including its trailer. `guess` is the number of bytes to fetch, in
    /// the hope that they include the footer.
    pub(crate) async fn get_tail(
        &self,
        at: &Path,
        stored: u64,
        guess: u64,
    ) -> Result<FileTail, Fault> {
        let opened = self.open_object(at, stored).await?;
        let length = opened.frame.length();
        let start = length.saturating_sub(guess);
        Ok(FileTail {
            bytes: self.get_part(at, &opened, start..length).await?,
            length,
            opened,
        })
    }

    /// Reads the header and footer of a file whose tail has been read.
    pub(crate) async fn get_ends(
        &self,
        at: &Path,
        tail: &FileTail,
        footer: Range<u64>,
    ) -> Result<(Bytes, Bytes), Fault> {
        // All indexed files have the same header length.
        let header = 0..SpanTail::HEADER_LENGTH.min(tail.length);
        let header = self.get_part(at, &tail.opened, header).await?;
        let start = tail.length.saturating_sub(tail.bytes.len() as u64);
        if footer.start < start {
            return Ok((header, self.get_part(at, &tail.opened, footer).await?));
        }
        let from = usize::try_from(footer.start.saturating_sub(start));
        let to = usize::try_from(footer.end.saturating_sub(start));
        match (from, to) {
            (Ok(from), Ok(to)) if from <= to && to <= tail.bytes.len() => {
                Ok((header, tail.bytes.slice(from..to)))
            }
            _ => Err(damaged(at, "its footer is not at the recorded offset")),
        }
    }
}
