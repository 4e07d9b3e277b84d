//! The messages of PostgreSQL's `pgoutput` plugin, protocol version 1.
//!
//! Version 1 sends each transaction in full when it commits, in the order of commit records.
//! Changes from rolled-back savepoints are omitted.

pub mod decode;
pub mod encode;

pub use decode::decode;

use bytes::Bytes;
use std::fmt;

use crate::layout::{Oid, WalPosition};

/// One message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// A transaction begins.
    Begin {
        /// The LSN of the commit record.
        commit: WalPosition,
        /// The commit time by the server's clock, in microseconds since 2000-01-01T00:00:00Z.
        time: i64,
        /// The low 32 bits of the top-level transaction's id.
        xid: u32,
    },
    /// A transaction ends.
    Commit {
        /// The LSN of the commit record.
        commit: WalPosition,
        /// The LSN at which the commit record ends.
        end: WalPosition,
        /// The commit time, as in `Begin`.
        time: i64,
    },
    /// The transaction was replayed from a replication origin.
    Origin {
        /// The LSN of the commit record at the origin.
        commit: WalPosition,
        /// The origin's name on this server.
        name: Bytes,
    },
    /// A relation's description. It precedes the relation's first change, and is sent again after
    /// its definition changes.
    Relation(Relation),
    /// The name of a type that is not built in.
    Type {
        /// The type's OID.
        oid: Oid,
        /// The type's schema.
        schema: Bytes,
        /// The type's name.
        name: Bytes,
    },
    /// A row was inserted.
    Insert {
        /// The affected relation.
        relation: Oid,
        /// The row.
        new: Vec<Cell>,
    },
    /// A row was updated.
    Update {
        /// The affected relation.
        relation: Oid,
        /// The old key if it changed, or the old row with `REPLICA IDENTITY FULL`.
        old: Option<OldRow>,
        /// The new row.
        new: Vec<Cell>,
    },
    /// A row was deleted.
    Delete {
        /// The affected relation.
        relation: Oid,
        /// The row's key, or the whole row with `REPLICA IDENTITY FULL`.
        old: OldRow,
    },
    /// Relations were truncated.
    Truncate {
        /// The truncated relations.
        relations: Vec<Oid>,
        /// Whether `CASCADE` was specified.
        cascade: bool,
        /// Whether `RESTART IDENTITY` was specified.
        restart_identity: bool,
    },
    /// A message that a program wrote to the log with `pg_logical_emit_message`.
    Logical {
        /// Whether the message is part of its transaction.
        transactional: bool,
        /// The message's LSN.
        lsn: WalPosition,
        /// The prefix that identifies the kind of message.
        prefix: Bytes,
        /// The message's content.
        content: Bytes,
    },
}

/// A relation's description. Its columns are sorted by attnum, without dropped and generated ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relation {
    /// The relation's OID.
    pub oid: Oid,
    /// The schema's name, in the database's encoding. Empty for `pg_catalog`.
    pub schema: Bytes,
    /// The relation's name, in the database's encoding.
    pub name: Bytes,
    /// The replica identity: `d`efault, `n`othing, `f`ull or `i`ndex. Or one of Holdfast's own values,
    /// such as [`Relation::NAMED`].
    pub identity: u8,
    pub columns: Vec<Column>,
}

impl Relation {
    /// Marks a description of lines from `test_decoding`, which prints only names. The names are in
    /// UTF-8, the OID just numbers the description, and the columns have neither flags nor
    /// modifiers.
    pub const NAMED: u8 = b'N';
    /// Like [`Self::NAMED`], with only the columns of a deletion, or none for a truncation.
    pub const NAMED_KEY: u8 = b'K';
    /// Like [`Self::NAMED`], for changes whose values were not kept.
    pub const NAMED_EMPTY: u8 = b'E';

    /// Whether the description identifies its table only by name.
    pub fn is_named(&self) -> bool {
        self.identity.is_ascii_uppercase()
    }
}

/// A column of a relation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Whether the column is part of the replica identity.
    pub is_key: bool,
    /// The column's name, in the database's encoding.
    pub name: Bytes,
    /// The OID of the column's type.
    pub type_oid: Oid,
    /// The type's modifier.
    pub typmod: i32,
}

/// The old key, or the whole old row, of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OldRow {
    /// The key columns. All others are null.
    Key(Vec<Cell>),
    /// The whole row.
    Row(Vec<Cell>),
}

impl OldRow {
    /// The values.
    #[must_use]
    pub fn cells(&self) -> &[Cell] {
        match self {
            Self::Key(cells) | Self::Row(cells) => cells,
        }
    }
}

/// A value.
#[derive(Clone, PartialEq, Eq)]
pub enum Cell {
    Null,
    /// An unchanged TOAST value, which is not in the log.
    Unchanged,
    /// In text form.
    Text(Bytes),
    /// In binary form.
    Binary(Bytes),
}

impl fmt::Debug for Cell {
    /// Omits the value, which must never reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("Null"),
            Self::Unchanged => f.write_str("Unchanged"),
            Self::Text(bytes) => write!(f, "Text({} bytes)", bytes.len()),
            Self::Binary(bytes) => write!(f, "Binary({} bytes)", bytes.len()),
        }
    }
}
