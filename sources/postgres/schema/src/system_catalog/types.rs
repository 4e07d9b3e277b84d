//! Determines which types have a portable binary format.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

/// The properties of one type, excluding those of its components.
struct TypeNode {
    /// Whether the type has a send function.
    sends: bool,
    /// Whether its binary format is the OID of a catalog row.
    names_object: bool,
    /// Whether its text format contains role names, which can change without a change to the rows.
    names_role: bool,
    /// Its component types: a domain's base, an array's elements, a composite's columns or a
    /// range's bounds.
    parts: Vec<u32>,
}

/// The format of a type's values in a copy and in the change log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueFormat {
    /// Binary in both.
    Binary,
    /// Text in both, because the type has no send function.
    Text,
    /// Copied as text, and only valid from a copy under the final snapshot. Either its changes
    /// arrive in binary, or decoding them fails, or older text no longer represents the value.
    CopyOnly,
}

/// The types that a set of relations uses.
pub(super) struct Types {
    nodes: BTreeMap<u32, TypeNode>,
}

/// The maximum nesting depth of types. Deeper ones are copied as text. PostgreSQL does not allow
/// cycles among types.
pub(super) const MAX_TYPE_DEPTH: usize = 64;

/// Defines `used`: the types in `$1` and their components. Every table has its own composite and
/// array type, so listing all types would take far longer.
pub(super) const USED_TYPES: &str = include_str!("types/used_types.sql");

/// Selects from [`USED_TYPES`].
const TYPE_NODES: &str = include_str!("types/type_nodes.sql");

impl Types {
    /// Reads the types with these OIDs, and their components.
    pub(super) async fn read(session: &Session, oids: BTreeSet<u32>) -> Result<Self, Fault> {
        let sql = format!("{USED_TYPES} {TYPE_NODES}");
        let oids: Vec<u32> = oids.into_iter().collect();
        let rows = session.query(&sql, &[&oids]).await?;
        let nodes = rows.iter().map(|row| {
            let node = TypeNode {
                sends: row.get("has_send_function"),
                names_object: row.get("names_object"),
                parts: row.get("parts"),
                names_role: row.get("names_role"),
            };
            (row.get("oid"), node)
        });
        Ok(Self {
            nodes: nodes.collect(),
        })
    }

    /// Returns the value format of a column's type.
    pub(super) fn value_format(&self, oid: Oid) -> ValueFormat {
        let own = self.nodes.get(&oid.0).is_some_and(|node| node.sends);
        match (own, self.is_portable(oid.0, MAX_TYPE_DEPTH)) {
            (_, true) => ValueFormat::Binary,
            (false, false) if !self.names_role(oid.0, MAX_TYPE_DEPTH) => ValueFormat::Text,
            (_, false) => ValueFormat::CopyOnly,
        }
    }

    /// Whether the text format of the type, or of any component, contains role names.
    fn names_role(&self, oid: u32, depth_left: usize) -> bool {
        self.nodes.get(&oid).is_some_and(|node| {
            node.names_role
                || depth_left > 0
                    && node
                        .parts
                        .iter()
                        .any(|part| self.names_role(*part, depth_left - 1))
        })
    }

    /// Whether the type and all its components have a binary format that is not the OID of a
    /// catalog row.
    fn is_portable(&self, oid: u32, depth_left: usize) -> bool {
        let Some(node) = self.nodes.get(&oid) else {
            return false;
        };
        depth_left > 0
            && node.sends
            && !node.names_object
            && node
                .parts
                .iter()
                .all(|part| self.is_portable(*part, depth_left - 1))
    }
}
