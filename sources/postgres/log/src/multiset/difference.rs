//! Finds the changes that lead from one multiset to another, without the log.

use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::Fault;

use super::{change_key, content_of, join_change_key, make_entry, new_fold};
use crate::changes::ChangePosition;
use crate::fold::{Fold, FoldEntry, FoldedRows, NetChanges, Op, Version};
use crate::key::Key;
use crate::row_identity::RowIdentity;
use crate::scratch_dirs::ScratchDir;

/// Sorts the rows of a multiset by their digests. All its functions block.
pub struct MultisetRows {
    relation: Oid,
    identity: RowIdentity,
    fold: Fold,
    count: u64,
    buffer: Vec<u8>,
}

impl MultisetRows {
    /// `part` names its files.
    pub fn new(
        scratch: &ScratchDir,
        part: &str,
        relation: Oid,
        identity: RowIdentity,
    ) -> Result<Self, Fault> {
        Ok(Self {
            relation,
            identity,
            fold: new_fold(scratch, part)?,
            count: 0,
            buffer: Vec::new(),
        })
    }

    /// Adds only the digest of a validated row.
    pub fn add_digest(&mut self, row: &[u8]) -> Result<(), Fault> {
        let key = self.make_key(row, false)?;
        self.fold.put(make_entry(self.relation, key, Op::Delete))
    }

    /// Adds a row that the earlier multiset may lack. The row sorts after the equal rows that were
    /// added only as digests.
    pub fn add_row(&mut self, row: Tuple) -> Result<(), Fault> {
        let key = self.make_key(row.bytes(), true)?;
        let op = Op::Put { row, origin: None };
        self.fold.put(make_entry(self.relation, key, op))
    }

    fn make_key(&mut self, row: &[u8], has_values: bool) -> Result<Key, Fault> {
        self.count += 1;
        let position = ChangePosition {
            commit: WalPosition::ZERO,
            ordinal: self.count,
        };
        let logged = self.identity.convert(row, &mut self.buffer);
        change_key(logged, has_values, position)
    }

    pub fn finish(self) -> Result<NetChanges, Fault> {
        self.fold.finish()
    }
}

/// Returns the changes between two results of [`MultisetRows`], dated just before `end`. Returns `None` if
/// a new row has only its digest. Blocking.
pub fn find_difference(
    scratch: &ScratchDir,
    earlier: &NetChanges,
    later: &NetChanges,
    end: WalPosition,
) -> Result<Option<NetChanges>, Fault> {
    let position = ChangePosition::just_before(end);
    let mut changes = new_fold(scratch, "changes")?;
    let mut ordinal = 0;
    let mut add_change = |FoldEntry { version, op }| {
        ordinal += 1;
        let digest = version.key.parts().next().unwrap_or_default();
        let key = join_change_key(
            digest,
            op != Op::Delete,
            ChangePosition {
                ordinal,
                ..position
            },
        )?;
        let version = Version {
            key,
            position,
            ..version
        };
        changes.put(FoldEntry { version, op })
    };
    let mut earlier = earlier.rows();
    let mut later = later.rows();
    let mut old = read_next(&mut earlier)?;
    while let Some((content, new)) = read_next(&mut later)? {
        while let Some((_, gone)) = old.take_if(|(own, _)| *own < content) {
            add_change(gone)?;
            old = read_next(&mut earlier)?;
        }
        if old.as_ref().is_some_and(|(own, _)| *own == content) {
            old = read_next(&mut earlier)?;
        } else if new.op == Op::Delete {
            return Ok(None);
        } else {
            add_change(new)?;
        }
    }
    while let Some((_, gone)) = old {
        add_change(gone)?;
        old = read_next(&mut earlier)?;
    }
    changes.finish().map(Some)
}

/// Returns the next entry, after its content.
fn read_next(rows: &mut FoldedRows) -> Result<Option<(Key, FoldEntry)>, Fault> {
    let Some(entry) = rows.next_entry()? else {
        return Ok(None);
    };
    Ok(Some((content_of(&entry.version.key)?, entry)))
}
