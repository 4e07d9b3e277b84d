//! The record of what a layer lacks.

use holdfast_postgres_server::layout::Oid;
use holdfast_types::Exclusions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The objects that a backup omitted. A restore skips and reports everything that depends on them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Omissions {
    /// The chain's exclusion patterns.
    #[serde(skip_serializing_if = "Exclusions::is_empty")]
    pub exclude: Exclusions,
    /// The objects that depend on an omitted table, each as its system catalog and OID.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<(Oid, Oid)>,
    /// The tables that could not be read, each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unread: BTreeMap<String, String>,
    /// The OIDs and names of the unread tables. Partitions are identified by OID.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unread_ids: Vec<(Oid, String)>,
    /// The approximate page at which reading a table failed. The next layer starts there, so that
    /// it does not read a whole damaged table in vain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bad_pages: Vec<(Oid, u32)>,
}

impl Omissions {
    /// Whether nothing was omitted.
    pub(crate) fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}
