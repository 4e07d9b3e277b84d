//! Plain tables with aligned columns and no borders, readable by both people and `awk`.

use holdfast_types::printable;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Rows under a header.
#[derive(Debug)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(header: &[&str]) -> Self {
        Self {
            rows: vec![header.iter().map(|cell| cell.to_uppercase()).collect()],
        }
    }

    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.cells(cells);
    }

    /// Adds a row with any number of cells.
    pub fn cells(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(
            cells
                .into_iter()
                .map(|cell| {
                    if cell.is_empty() {
                        "-".into()
                    } else {
                        printable(&cell)
                    }
                })
                .collect(),
        );
    }

    /// Adds a column for each name that occurs in `rows`, which has one map per row.
    pub(crate) fn named_columns<'a>(
        &mut self,
        rows: impl Iterator<Item = &'a BTreeMap<String, String>>,
    ) {
        let maps: Vec<_> = rows.collect();
        let names: BTreeSet<&String> = maps.iter().flat_map(|map| map.keys()).collect();
        let mut rows = self.rows.iter_mut();
        if let Some(header) = rows.next() {
            header.extend(names.iter().map(|name| name.to_uppercase()));
        }
        for (row, map) in rows.zip(maps) {
            let cells = names
                .iter()
                .map(|name| map.get(*name).map_or("-", String::as_str));
            row.extend(cells.map(printable));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.len() <= 1
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or_default();
        let widths: Vec<usize> = (0..columns)
            .map(|column| {
                self.rows
                    .iter()
                    .filter_map(|row| row.get(column))
                    .map(|cell| cell.chars().count())
                    .max()
                    .unwrap_or_default()
            })
            .collect();
        for (index, row) in self.rows.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            let mut line = String::new();
            for (cell, width) in row.iter().zip(&widths) {
                line.push_str(&format!("{cell:width$}  "));
            }
            f.write_str(line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_empty_cells_are_seen() {
        let mut table = Table::new(&["id", "state"]);
        assert!(table.is_empty());
        table.row(["7".into(), "running".into()]);
        table.row(["1234".into(), String::new()]);
        assert_eq!(table.to_string(), "ID    STATE\n7     running\n1234  -");
    }
}
