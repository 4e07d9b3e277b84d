//! The parts in which a database is exported.

use serde::{Deserialize, Serialize};

use crate::error::Fault;

/// The formats of an archive for `pg_restore`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveFormat {
    /// One file.
    Custom,
    /// A file for each table, and the table of contents.
    Directory,
}

/// Something that can be read of an exported database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExportPart {
    /// All of it, with a compression level.
    Archive(ArchiveFormat, u32),
    /// A script that creates its server's roles.
    Roles,
    /// What a scratch database needs apart from rows.
    Definitions,
    /// The rows of the table with this OID.
    Rows(u32),
    /// Its large objects.
    LargeObjects,
    /// The columns that its mask has no rule for, with a draft of their rules.
    MissingRules,
}

impl ExportPart {
    /// Reads a part from its name and the numbers that may go with it.
    ///
    /// # Errors
    /// `InvalidArgument` for an unknown name or level.
    pub fn read(name: &str, table: u32, compression: u32) -> Result<Self, Fault> {
        if compression > 9 {
            return Err(
                Fault::invalid(format!("{compression} is not a compression level"))
                    .hint("use 0 to 9"),
            );
        }
        let archives = [ArchiveFormat::Custom, ArchiveFormat::Directory]
            .map(|format| Self::Archive(format, compression));
        let mut all = archives.into_iter().chain([
            Self::Roles,
            Self::Definitions,
            Self::Rows(table),
            Self::LargeObjects,
            Self::MissingRules,
        ]);
        all.find(|part| part.name() == name).ok_or_else(|| {
            Fault::invalid(format!("an export has no part \"{}\"", name.escape_debug()))
        })
    }

    /// Returns its name on the wire.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Archive(ArchiveFormat::Custom, _) => "custom",
            Self::Archive(ArchiveFormat::Directory, _) => "directory",
            Self::Roles => "roles",
            Self::Definitions => "definitions",
            Self::Rows(_) => "rows",
            Self::LargeObjects => "large-objects",
            Self::MissingRules => "missing-rules",
        }
    }
}
