//! Reads the table of contents of an archive in pg_dump's custom format.
//!
//! `pg_restore -l` prints it too, but replaces line breaks in names and omits dependencies and
//! statements. Parsing it here keeps names and text exact. Every object runs in its own transaction
//! over our own connection, and nothing is ever passed to `psql`.

use super::entry::{Entry, EntryId, Kind, PG_CLASS, Section};
use super::{column_options, text};
use holdfast_postgres_server::backslashes;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The first bytes of every archive.
const MAGIC: &[u8] = b"PGDMP";

/// The maximum entry count. Limits memory use if the count is corrupt.
const MAX_ARCHIVE_ENTRIES: usize = 10_000_000;

/// pg_dump's code for the custom format.
const FORMAT_CUSTOM: u8 = 1;

/// The supported major version of the archive format.
const FORMAT_MAJOR: u8 = 1;

/// The archive format of PostgreSQL 12, which adds table access methods.
const VERSION_ACCESS_METHOD: u32 = version(1, 14);

/// The archive format of PostgreSQL 16, which adds the compression algorithm.
const VERSION_COMPRESSION: u32 = version(1, 15);

/// The archive format of PostgreSQL 17, which adds the kind of each relation.
const VERSION_RELATION_KIND: u32 = version(1, 16);

/// The newest known archive format, written by `pg_dump` 17 and later.
const NEWEST_VERSION: u32 = VERSION_RELATION_KIND;

const fn version(major: u8, minor: u8) -> u32 {
    (major as u32) << 8 | minor as u32
}

/// A schema as pg_dump wrote it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// The database that was dumped.
    pub database: String,
    /// The version that the server reported.
    pub server_version: String,
    /// The version of the pg_dump that wrote it.
    pub dump_version: String,
    /// The objects, in a valid creation order.
    pub entries: Vec<Entry>,
}

impl Archive {
    /// Returns the entries that create relations, by OID.
    #[must_use]
    pub fn relations(&self) -> BTreeMap<Oid, &Entry> {
        let is_relation = |entry: &&Entry| {
            entry.is_table() || matches!(entry.kind(), Kind::Sequence | Kind::MaterializedView)
        };
        let entries = self
            .entries
            .iter()
            .filter(|entry| entry.catalog == PG_CLASS)
            .filter(is_relation);
        entries.map(|entry| (entry.oid, entry)).collect()
    }

    /// Reads the table of contents.
    ///
    /// # Errors
    /// `Corrupted` if the data is truncated or not an archive. `Unsupported` if it has another
    /// format.
    pub fn parse(bytes: &[u8]) -> Result<Self, Fault> {
        let mut reader = ArchiveReader::open(bytes)?;
        let archive = reader.contents();
        if reader.version <= NEWEST_VERSION {
            return archive;
        }
        // A newer format may differ only in what it can contain. Accept it if it parses to the last
        // byte with the newest known layout.
        match archive {
            Ok(archive) if reader.rest.is_empty() => Ok(archive),
            _ => Err(unknown_format(reader.version)),
        }
    }

    /// Returns the entries, keyed by id.
    #[must_use]
    pub fn by_id(&self) -> BTreeMap<EntryId, &Entry> {
        let entries = self.entries.iter();
        entries.map(|entry| (entry.id, entry)).collect()
    }
}

fn damaged(what: &str) -> Fault {
    Fault::corrupted(format!("the schema archive is damaged: {what}"))
}

fn unknown_format(version: u32) -> Fault {
    Fault::unsupported(format!(
        "the schema archive has format {}.{}, which this build cannot read",
        version >> 8,
        version & 0xFF
    ))
    .hint(
        "formats 1.14 to 1.16 are supported: use pg_dump from PostgreSQL 14 to 19, or a newer \
         Holdfast",
    )
}

/// Reads the fields of an archive.
struct ArchiveReader<'a> {
    rest: &'a [u8],
    version: u32,
    int_size: usize,
    offset_size: usize,
}

impl<'a> ArchiveReader<'a> {
    fn open(bytes: &'a [u8]) -> Result<Self, Fault> {
        let rest = bytes
            .strip_prefix(MAGIC)
            .ok_or_else(|| damaged("its header is not recognised"))?;
        let mut reader = Self {
            rest,
            version: 0,
            int_size: 0,
            offset_size: 0,
        };
        let major = reader.byte()?;
        let minor = reader.byte()?;
        let _revision = reader.byte()?;
        reader.version = version(major, minor);
        if reader.version < VERSION_ACCESS_METHOD || major > FORMAT_MAJOR {
            return Err(unknown_format(reader.version));
        }
        reader.int_size = usize::from(reader.byte()?);
        reader.offset_size = usize::from(reader.byte()?);
        if !(1..=8).contains(&reader.int_size) || !(1..=8).contains(&reader.offset_size) {
            return Err(damaged("invalid integer sizes"));
        }
        if reader.byte()? != FORMAT_CUSTOM {
            return Err(Fault::unsupported(
                "the schema archive is not in pg_dump's custom format",
            ));
        }
        if reader.version >= VERSION_COMPRESSION {
            reader.byte()?;
        } else {
            reader.int()?;
        }
        Ok(reader)
    }

    /// Reads everything after the header.
    fn contents(&mut self) -> Result<Archive, Fault> {
        for _ in 0..7 {
            // The dump's time by the client's clock: seconds to years, and the daylight saving
            // flag.
            self.int()?;
        }
        let database = self.text()?.unwrap_or_default();
        let server_version = self.text()?.unwrap_or_default();
        let dump_version = self.text()?.unwrap_or_default();
        let count = self.int()?;
        let count = usize::try_from(count)
            .ok()
            .filter(|count| *count <= MAX_ARCHIVE_ENTRIES)
            .ok_or_else(|| damaged("an invalid number of entries"))?;
        let mut entries = Vec::new();
        for _ in 0..count {
            entries.push(self.entry()?);
        }
        if entries.iter().any(Entry::turns_on_escapes) {
            for entry in &mut entries {
                entry.definition = backslashes::to_standard(&entry.definition);
            }
        }
        for table in entries.iter_mut().filter(|entry| entry.catalog == PG_CLASS) {
            table.definition = column_options::remove_reserved(&table.definition);
        }
        Ok(Archive {
            database,
            server_version,
            dump_version,
            entries,
        })
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Fault> {
        let (taken, rest) = self
            .rest
            .split_at_checked(length)
            .ok_or_else(|| damaged("it ends too early"))?;
        self.rest = rest;
        Ok(taken)
    }

    fn byte(&mut self) -> Result<u8, Fault> {
        Ok(self.take(1)?.first().copied().unwrap_or_default())
    }

    /// Reads a sign byte and a little-endian magnitude.
    fn int(&mut self) -> Result<i32, Fault> {
        let negative = self.byte()? != 0;
        let size = self.int_size;
        let magnitude = self
            .take(size)?
            .iter()
            .rev()
            .fold(0u64, |value, byte| value << 8 | u64::from(*byte));
        let magnitude = i32::try_from(magnitude).map_err(|_| damaged("a number is too large"))?;
        Ok(if negative { -magnitude } else { magnitude })
    }

    fn text(&mut self) -> Result<Option<String>, Fault> {
        let Ok(length) = usize::try_from(self.int()?) else {
            return Ok(None);
        };
        Ok(Some(text::read(self.take(length)?)))
    }

    fn number<T: std::str::FromStr>(&mut self) -> Result<Option<T>, Fault> {
        self.text()?
            .map(|text| text.parse().map_err(|_| damaged("not a number")))
            .transpose()
    }

    fn entry(&mut self) -> Result<Entry, Fault> {
        let id = self.int()?;
        let _has_rows = self.int()?;
        let catalog = Oid(self.number()?.unwrap_or_default());
        let oid = Oid(self.number()?.unwrap_or_default());
        let name = self.text()?.unwrap_or_default();
        let label = self.text()?.unwrap_or_default();
        let section = match self.int()? {
            2 => Section::Before,
            3 => Section::Rows,
            4 => Section::After,
            _ => Section::None,
        };
        let definition = self.text()?.unwrap_or_default();
        let drop = self.text()?.unwrap_or_default();
        let _copy = self.text()?;
        let schema = self.text()?.filter(|name| !name.is_empty());
        let tablespace = self.text()?;
        let access_method = self.text()?.filter(|name| !name.is_empty());
        let relation_kind = if self.version >= VERSION_RELATION_KIND {
            let kind = self.int()?;
            u8::try_from(kind)
                .ok()
                .filter(|kind| *kind != 0)
                .map(char::from)
        } else {
            None
        };
        let owner = self.text()?.filter(|name| !name.is_empty());
        let _with_oids = self.text()?;
        let mut needs = Vec::new();
        while let Some(need) = self.number::<EntryId>()? {
            needs.push(need);
        }
        needs.sort_unstable();
        needs.dedup();
        let _data_state = self.byte()?;
        let offset_size = self.offset_size;
        self.take(offset_size)?;
        Ok(Entry {
            id,
            catalog,
            oid,
            name,
            label,
            section,
            definition,
            drop,
            schema,
            tablespace,
            access_method,
            relation_kind,
            owner,
            needs,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;
    use proptest::prelude::*;

    fn int(value: i32) -> Vec<u8> {
        let mut bytes = vec![u8::from(value < 0)];
        bytes.extend(value.unsigned_abs().to_le_bytes());
        bytes
    }

    fn text(value: &str) -> Vec<u8> {
        let mut bytes = int(i32::try_from(value.len()).expect("short"));
        bytes.extend(value.as_bytes());
        bytes
    }

    /// Builds an archive of one table, as pg_dump writes it in the given format version.
    fn archive(minor: u8) -> Vec<u8> {
        let mut bytes = b"PGDMP\x01".to_vec();
        bytes.extend([minor, 0, 4, 8, 1]);
        if minor >= 15 {
            bytes.push(0);
        } else {
            bytes.extend(int(-1));
        }
        for part in [1, 2, 3, 4, 5, 126, 0] {
            bytes.extend(int(part));
        }
        for name in ["shop", "15.18", "16.1"] {
            bytes.extend(text(name));
        }
        bytes.extend(int(1));
        bytes.extend(int(7));
        bytes.extend(int(0));
        for value in ["1259", "16400", "or\n\"ders", "TABLE"] {
            bytes.extend(text(value));
        }
        bytes.extend(int(2));
        for value in ["CREATE TABLE …;\n", "DROP TABLE …;\n"] {
            bytes.extend(text(value));
        }
        bytes.extend(int(-1));
        bytes.extend(text("public"));
        bytes.extend(text(""));
        bytes.extend(text("heap"));
        if minor >= 16 {
            bytes.extend(int(i32::from(b'r')));
        }
        for value in ["alice", "false", "3", "2", "3"] {
            bytes.extend(text(value));
        }
        bytes.extend(int(-1));
        bytes.extend([3, 0, 0, 0, 0, 0, 0, 0, 0]);
        bytes
    }

    #[test]
    fn the_formats_of_14_to_19_are_read() {
        for minor in 14..=16 {
            let archive = Archive::parse(&archive(minor)).expect("well-formed");
            assert_eq!(archive.database, "shop");
            let [entry] = archive.entries.as_slice() else {
                panic!("one entry expected");
            };
            assert_eq!(
                (entry.id, entry.name.as_str(), entry.needs.as_slice()),
                (7, "or\n\"ders", [2, 3].as_slice())
            );
            assert_eq!(entry.relation_kind, (minor >= 16).then_some('r'));
            assert!(entry.is_relation(Oid(16400)));
        }
    }

    #[test]
    fn formats_of_another_layout_are_refused_by_name() {
        let mut longer = archive(17);
        longer.push(0);
        for (minor, bytes) in [(13, archive(13)), (17, longer)] {
            let fault = Archive::parse(&bytes).expect_err("refused");
            assert_eq!(fault.code, ErrorCode::Unsupported);
            assert!(fault.message.contains(&format!("1.{minor}")), "{fault}");
        }
    }

    #[test]
    fn a_newer_format_that_is_laid_out_alike_is_read() {
        let known = Archive::parse(&archive(16)).expect("well-formed");
        assert_eq!(Archive::parse(&archive(17)), Ok(known));
    }

    proptest! {
        #[test]
        fn cut_or_damaged_archives_never_panic(cut in 0usize..300, at in 0usize..300, byte: u8) {
            let mut bytes = archive(16);
            let length = bytes.len();
            if let Some(place) = bytes.get_mut(at) {
                *place = byte;
            }
            let _ = Archive::parse(&bytes);
            if cut < length {
                prop_assert!(Archive::parse(&archive(16)[..cut]).is_err());
            }
        }
    }
}
