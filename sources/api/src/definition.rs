//! The definitions of the objects in a backup.

use holdfast_types::RelationId;
use serde::{Deserialize, Serialize};

/// The objects of a layer, as many as fit in one message.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Definitions {
    /// The objects, grouped by database.
    pub objects: Vec<ObjectDefinition>,
    /// The number of objects that did not fit.
    pub left_out: u64,
}

/// An object of a database, as of the end of a layer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectDefinition {
    /// The object's id in the layer's manifest, or zero if it is not a relation.
    pub relation: RelationId,
    /// The database that contains the object.
    pub database: String,
    /// The object's schema, or empty if it has none.
    pub schema: String,
    /// The object's name. A function's name includes its arguments.
    pub name: String,
    /// The kind of object: `table`, `view`, `function`.
    pub kind: String,
    /// The statements that create the object, with its indexes, constraints and triggers.
    pub statement: String,
    /// The object's owner, or empty if it takes its owner from another object.
    pub owner: String,
    /// The statements that grant privileges on the object.
    pub grants: String,
}
