//! Reads the SQL that pg_dump wrote for an object. Other code asks an [`Entry`](crate::Entry), and does not cut its
//! text.
//!
//! pg_dump quotes every name, and writes keywords in upper case.

mod clauses;
mod keys;
mod parser;
mod parts;
pub mod rights;
pub(crate) mod statement;
pub mod table_items;
mod types;

pub use clauses::Clause;
pub use keys::DumpedForeignKey;
pub use types::{TypeDefinition, take_type_name};

#[cfg(test)]
fn make_entry(label: &str, definition: &str) -> crate::Entry {
    use holdfast_postgres_server::layout::Oid;
    crate::Entry {
        id: 1,
        catalog: Oid(0),
        oid: Oid(0),
        name: "n".to_owned(),
        label: label.to_owned(),
        section: crate::Section::After,
        definition: definition.to_owned(),
        drop: String::new(),
        schema: None,
        tablespace: None,
        access_method: None,
        relation_kind: None,
        owner: None,
        needs: Vec::new(),
    }
}
