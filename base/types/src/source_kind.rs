//! The registry of source kinds: what each kind is called, how it is read, and what it supports.
//!
//! Code outside a source's own crate asks the kind's [`SourceDescriptor`]. It does not compare
//! kinds, and does not infer one property from another.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::error::Fault;
use crate::position::PositionKind;

/// The kind of database that a source is. The order of the variants is part of the stored encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SourceKind {
    /// The embedded multi-version store.
    Mvcc,
    /// PostgreSQL servers.
    Postgres,
}

/// The properties and capabilities of a kind of source.
#[derive(Debug)]
pub struct SourceDescriptor {
    /// The name in commands, statements and output.
    pub name: &'static str,
    /// The number that identifies the kind in manifests. It never changes.
    pub manifest_code: u8,
    /// The version of its manifests: the oldest one that has the kind, so that older releases can
    /// read them.
    pub manifest_version: u16,
    /// The trait that its clients implement.
    pub contract: SourceContract,
    /// The type of its members' positions.
    pub positions: PositionKind,
    /// The syntax of its members' addresses.
    pub address: AddressSyntax,
    /// Whether its members obey [`MemberLimits`](crate::MemberLimits).
    pub has_member_limits: bool,
    /// Whether its tables are in schemas. Patterns can then select tables, and a restore can give a
    /// table another schema or name.
    pub has_schemas: bool,
    /// Whether its backups hold definitions besides rows: constraints, sequences and privileges.
    /// Only then can a restore have a dry run, or options for those objects.
    pub has_definitions: bool,
    /// Whether a check of the source reports findings about its servers and tables.
    pub has_preflight: bool,
}

/// The trait through which workers read a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceContract {
    /// `Source`: the database can be read as of a past time.
    Versioned,
    /// `LoggedSource`: the database has a change log. The end and the content of a backup are known
    /// only when its databases are settled.
    Logged,
}

/// The syntax of a member's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressSyntax {
    /// `host:port`. The member has no password.
    HostAndPort,
    /// `postgres://role@host:port/database`. The password is stored separately.
    PostgresUrl,
}

impl AddressSyntax {
    /// The prefixes that identify an address of this syntax.
    #[must_use]
    pub const fn schemes(self) -> &'static [&'static str] {
        match self {
            Self::HostAndPort => &[],
            Self::PostgresUrl => &["postgres://", "postgresql://"],
        }
    }
}

impl SourceKind {
    /// Every kind, in the order of the variants.
    pub const ALL: [Self; 2] = [Self::Mvcc, Self::Postgres];

    /// Its properties and capabilities.
    #[must_use]
    pub const fn descriptor(self) -> &'static SourceDescriptor {
        match self {
            Self::Mvcc => &SourceDescriptor {
                name: "mvcc",
                manifest_code: 1,
                manifest_version: 1,
                contract: SourceContract::Versioned,
                positions: PositionKind::Hlc,
                address: AddressSyntax::HostAndPort,
                has_member_limits: false,
                has_schemas: false,
                has_definitions: false,
                has_preflight: false,
            },
            Self::Postgres => &SourceDescriptor {
                name: "postgres",
                manifest_code: 2,
                manifest_version: 2,
                contract: SourceContract::Logged,
                positions: PositionKind::Lsn,
                address: AddressSyntax::PostgresUrl,
                has_member_limits: true,
                has_schemas: true,
                has_definitions: true,
                has_preflight: true,
            },
        }
    }

    /// The kind of a source whose user named none: the first that has the scheme of one of the
    /// addresses, or else the embedded store.
    #[must_use]
    pub fn of_addresses(addresses: &[&str]) -> Self {
        let fits = |kind: &Self| {
            let mut schemes = kind.descriptor().address.schemes().iter();
            schemes.any(|scheme| addresses.iter().any(|address| address.starts_with(scheme)))
        };
        Self::ALL.into_iter().find(fits).unwrap_or(Self::Mvcc)
    }

    /// The type of its members' positions.
    #[must_use]
    pub const fn position_kind(self) -> PositionKind {
        self.descriptor().positions
    }

    /// Whether it implements [`SourceContract::Logged`]. This decides how its jobs run, not which
    /// options they accept.
    #[must_use]
    pub const fn is_logged(self) -> bool {
        matches!(self.descriptor().contract, SourceContract::Logged)
    }
}

impl fmt::Display for SourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.descriptor().name)
    }
}

impl FromStr for SourceKind {
    type Err = Fault;
    fn from_str(text: &str) -> Result<Self, Fault> {
        let mut kinds = Self::ALL.into_iter();
        let found = kinds.find(|kind| kind.descriptor().name == text);
        found.ok_or_else(|| {
            let [others @ .., last] = Self::ALL.map(|kind| kind.descriptor().name);
            Fault::invalid(format!(
                "unknown kind of source \"{}\"",
                text.escape_debug()
            ))
            .hint(format!("the kinds are {} and {last}", others.join(", ")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_has_its_own_name_and_code() {
        for kind in SourceKind::ALL {
            assert_eq!(kind.to_string().parse(), Ok(kind));
        }
        let codes = SourceKind::ALL.map(|kind| kind.descriptor().manifest_code);
        assert_eq!(BTreeSet::from(codes).len(), codes.len());
    }

    #[test]
    fn the_scheme_of_any_address_gives_the_kind() {
        for (addresses, kind) in [
            (["a:1", "postgres:5432"], SourceKind::Mvcc),
            (["postgres://a", "postgres://b"], SourceKind::Postgres),
            (["a:1", "postgresql://b"], SourceKind::Postgres),
        ] {
            assert_eq!(SourceKind::of_addresses(&addresses), kind);
        }
    }

    #[test]
    fn the_error_for_an_unknown_kind_lists_the_known_ones() {
        let fault = "oracle".parse::<SourceKind>().expect_err("unknown");
        assert_eq!(
            fault.hint.as_deref(),
            Some("the kinds are mvcc and postgres")
        );
    }
}
