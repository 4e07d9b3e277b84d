//! Writes the contents of large objects, with a few statements for many of them.

use holdfast_postgres_schema::large_objects::LargeObjectChunk;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::LONG_DEADLINE;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

/// The size of a batch: the bytes that it writes, and the number of its pieces and cuts.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_ENTRIES: usize = 4096;

/// The number of large objects that one transaction removes. Each takes a lock, of which a server has few.
pub const MAX_REMOVALS: usize = 1000;

const CREATE_MISSING: &str =
    "SELECT pg_catalog.lo_create(wanted) FROM pg_catalog.unnest($1::pg_catalog.oid[]) AS wanted
    WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata WHERE oid = wanted OFFSET 0)";

/// The existing objects that the cuts concern, each with its size.
const CUT_OBJECTS: &str = "unnest($1::pg_catalog.oid[], $2::pg_catalog.oid[], $3::int8[]) AS cuts (after, upto, size),
    LATERAL (SELECT oid FROM pg_catalog.pg_largeobject_metadata WHERE oid > after AND oid <= upto OFFSET 0) AS objects";

const PUT_DIFFERENT: &str = "SELECT pg_catalog.lo_put(oid, start, bytes)
    FROM unnest($1::pg_catalog.oid[], $2::int8[], $3::bytea[]) AS pieces (oid, start, bytes)
    WHERE pg_catalog.lo_get(oid, start, pg_catalog.length(bytes)) <> bytes";

/// The mode `INV_WRITE` of `lo_open`.
const FOR_WRITING: u32 = 0x2_0000;

/// The origin `SEEK_END` of `lo_lseek64`.
const FROM_END: u32 = 2;

/// The OIDs above `after`, until and including `upto`.
#[derive(Debug, Clone, Copy)]
pub struct OidRange {
    pub after: Oid,
    pub upto: Oid,
}

impl OidRange {
    pub fn of(object: Oid) -> Self {
        Self {
            after: Oid(object.0.saturating_sub(1)),
            upto: object,
        }
    }
}

struct Cut {
    objects: OidRange,
    size: u64,
}

/// Adjacent chunks.
struct Piece {
    oid: Oid,
    offset: u64,
    bytes: Vec<u8>,
}

/// Returns the statement for a chunk without bytes, if it needs one. `lo_truncate` leaves such a chunk at the end of
/// an object, and only its offset says how long a hole before it is.
pub fn write_lengthening(chunk: &LargeObjectChunk) -> Option<String> {
    let last = chunk.offset.checked_sub(1)?;
    let oid = chunk.oid;
    chunk.bytes.is_empty().then(|| {
        format!(
            "SELECT pg_catalog.lo_put({oid}, {last}, pg_catalog.decode('00', 'hex')) WHERE pg_catalog.lo_get({oid}, {last}, 1) = '';"
        )
    })
}

async fn query(
    session: &Session,
    sql: &str,
    parameters: &[&(dyn ToSql + Sync)],
) -> Result<Vec<Row>, Fault> {
    session
        .within(LONG_DEADLINE, session.client().query(sql, parameters))
        .await
        .map_err(|fault| fault.context("cannot write large objects"))
}

/// Creates those of some large objects that do not exist, and returns them.
pub(crate) async fn create_missing(
    session: &Session,
    objects: impl IntoIterator<Item = Oid>,
) -> Result<BTreeSet<Oid>, Fault> {
    let wanted: BTreeSet<_> = objects.into_iter().collect();
    let wanted: Vec<_> = wanted.into_iter().map(|oid| oid.0).collect();
    let rows = query(session, CREATE_MISSING, &[&wanted]).await?;
    Ok(rows.iter().map(|row| Oid(row.get(0))).collect())
}

/// Writes chunks in the order of their OIDs and offsets. It leaves the bytes alone that an object has already.
pub struct ContentWriter<'a> {
    session: &'a Session,
    cuts: Vec<Cut>,
    pieces: Vec<Piece>,
    bytes: usize,
    removed: usize,
}

impl<'a> ContentWriter<'a> {
    pub fn new(session: &'a Session) -> Self {
        Self {
            session,
            cuts: Vec::new(),
            pieces: Vec::new(),
            bytes: 0,
            removed: 0,
        }
    }

    /// Writes a chunk, and creates its object if that is missing.
    pub async fn put(&mut self, chunk: &LargeObjectChunk) -> Result<(), Fault> {
        self.bytes += chunk.bytes.len();
        match self.pieces.last_mut() {
            Some(last)
                if last.oid == chunk.oid
                    && last.offset + last.bytes.len() as u64 == chunk.offset =>
            {
                last.bytes.extend_from_slice(&chunk.bytes);
            }
            _ => self.pieces.push(Piece {
                oid: chunk.oid,
                offset: chunk.offset,
                bytes: chunk.bytes.to_vec(),
            }),
        }
        let Some(lengthening) = write_lengthening(chunk) else {
            return self.flush_if_full().await;
        };
        self.flush().await?;
        query(self.session, &lengthening, &[]).await.map(drop)
    }

    /// Shortens objects to a size, which must not be less than the end of their chunks so far. No object may be cut
    /// twice. The first [`MAX_REMOVALS`] of those that become empty are removed.
    pub async fn cut(&mut self, objects: OidRange, size: u64) -> Result<(), Fault> {
        self.cuts.push(Cut { objects, size });
        self.flush_if_full().await
    }

    async fn flush_if_full(&mut self) -> Result<(), Fault> {
        if self.bytes < BATCH_BYTES && self.cuts.len() + self.pieces.len() < BATCH_ENTRIES {
            return Ok(());
        }
        self.flush().await
    }

    pub async fn flush(&mut self) -> Result<(), Fault> {
        if !self.cuts.is_empty() {
            self.send_cuts().await?;
        }
        if !self.pieces.is_empty() {
            self.send_pieces().await?;
        }
        Ok(())
    }

    async fn send_cuts(&mut self) -> Result<(), Fault> {
        let cuts = std::mem::take(&mut self.cuts);
        let after: Vec<_> = cuts.iter().map(|cut| cut.objects.after.0).collect();
        let upto: Vec<_> = cuts.iter().map(|cut| cut.objects.upto.0).collect();
        let sizes: Vec<_> = cuts.iter().map(|cut| cut.size.cast_signed()).collect();
        let remove = format!(
            "SELECT pg_catalog.lo_unlink(oid) FROM (SELECT oid FROM {CUT_OBJECTS} WHERE size = 0 LIMIT {}) AS emptied",
            MAX_REMOVALS - self.removed
        );
        self.removed += query(self.session, &remove, &[&after, &upto, &sizes])
            .await?
            .len();
        // The sum only orders the calls: a truncation returns 0.
        let shorten = format!(
            "SELECT pg_catalog.count(pg_catalog.lo_close(file + CASE WHEN pg_catalog.lo_lseek64(file, 0, {FROM_END}) > size \
             THEN pg_catalog.lo_truncate64(file, size) ELSE 0 END)) FROM {CUT_OBJECTS}, pg_catalog.lo_open(oid, {FOR_WRITING}) AS file"
        );
        query(self.session, &shorten, &[&after, &upto, &sizes])
            .await
            .map(drop)
    }

    async fn send_pieces(&mut self) -> Result<(), Fault> {
        let pieces = std::mem::take(&mut self.pieces);
        self.bytes = 0;
        create_missing(self.session, pieces.iter().map(|piece| piece.oid)).await?;
        let oids: Vec<_> = pieces.iter().map(|piece| piece.oid.0).collect();
        let offsets: Vec<_> = pieces
            .iter()
            .map(|piece| piece.offset.cast_signed())
            .collect();
        let bytes: Vec<_> = pieces.iter().map(|piece| piece.bytes.as_slice()).collect();
        query(self.session, PUT_DIFFERENT, &[&oids, &offsets, &bytes])
            .await
            .map(drop)
    }
}
