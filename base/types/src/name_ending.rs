//! Name suffixes. A restored table gets one if its own name is taken.

use crate::restore_spec::RestoreSpec;
use crate::source::TableName;

/// The maximum length of a PostgreSQL name, in bytes.
pub const MAX_IDENTIFIER_BYTES: usize = 63;

/// Appends a suffix to a name, truncating the name if the result would be too long for PostgreSQL.
#[must_use]
pub fn with_ending(name: &str, ending: &str) -> String {
    let max_len = MAX_IDENTIFIER_BYTES.saturating_sub(ending.len());
    format!("{}{ending}", &name[..name.floor_char_boundary(max_len)])
}

impl TableName {
    /// Appends a suffix to the table's name, leaving its schema unchanged.
    #[must_use]
    pub fn with_ending(self, ending: &str) -> Self {
        if ending.is_empty() {
            return self;
        }
        let table = match self.table.rsplit_once('.') {
            Some((schema, name)) => format!("{schema}.{}", with_ending(name, ending)),
            None => with_ending(&self.table, ending),
        };
        Self { table, ..self }
    }
}

impl RestoreSpec {
    /// Returns the name that a restored table gets.
    #[must_use]
    pub fn new_name(&self, table: &TableName) -> TableName {
        let new = self.tables.get(table).cloned();
        let new = new.unwrap_or_else(|| {
            let database = self.renamed.get(&table.database);
            TableName {
                database: database.unwrap_or(&table.database).clone(),
                table: table.table.clone(),
            }
        });
        let ending = self.resolved.name_ending.as_deref();
        new.with_ending(ending.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_makes_room_for_its_ending() {
        assert_eq!(with_ending("orders", "_old"), "orders_old");
        let long = with_ending(&"ä".repeat(40), "_old");
        assert_eq!(long, "ä".repeat(29) + "_old");
        let table: TableName = "shop.public.orders".parse().expect("a table");
        let old = table.clone().with_ending("_old");
        assert_eq!(old.to_string(), "shop.public.orders_old");
        assert_eq!(table.clone().with_ending(""), table);
    }
}
