//! A table's rows, stored in pages.

use holdfast_postgres::server::layout::{Column, FileNode, Layout};
use holdfast_postgres::server::tuple::Tuple;
use holdfast_types::Fault;
use rand::RngExt;
use rand::rngs::StdRng;

use super::rows::{COLUMNS, ModelRow, extra_column, tuple};

/// Rows per page.
const PAGE_ROWS: usize = 8;

/// A table's file, as currently visible to readers.
#[derive(Debug, Clone)]
pub(super) struct Heap {
    /// The table's columns and names.
    pub(super) layout: Layout,
    /// The transaction that created the table's file.
    pub(super) file_xid: u32,
    pages: Vec<Vec<(u64, ModelRow)>>,
}

impl Heap {
    /// Creates an empty heap.
    pub(super) fn new(layout: Layout) -> Self {
        Self {
            layout,
            file_xid: 0,
            pages: Vec::new(),
        }
    }

    pub(super) fn page_count(&self) -> usize {
        self.pages.len()
    }

    /// Reads the planned columns of a page range. Returns `None` if one of the columns was dropped.
    pub(super) fn read(
        &self,
        planned: &Layout,
        start: u32,
        end: Option<u32>,
    ) -> Result<Option<Vec<Tuple>>, Fault> {
        let added = self.layout.columns.get(COLUMNS..).unwrap_or_default();
        let planned_columns = planned.columns.get(COLUMNS..).unwrap_or_default();
        let place = |column: &Column| added.iter().position(|other| other.attnum == column.attnum);
        let Some(places) = planned_columns
            .iter()
            .map(place)
            .collect::<Option<Vec<_>>>()
        else {
            return Ok(None);
        };
        let end = end
            .map_or(self.pages.len(), |end| end as usize)
            .min(self.pages.len());
        let pages = self.pages.get(start as usize..end).unwrap_or_default();
        let rows = pages.iter().flatten();
        rows.map(|(number, row)| {
            let extra = places.iter().filter_map(|place| row.extra.get(*place));
            let extra: Vec<u64> = extra.copied().collect();
            tuple(*number, row.balance, Some(&row.ballast), &extra)
        })
        .collect::<Result<_, _>>()
        .map(Some)
    }

    /// Writes a new row version to any page with free space, or to a new page. With `keeps`, the
    /// row retains its old large value. Returns whether the row moved to another page.
    pub(super) fn put(
        &mut self,
        old_key: u64,
        key: u64,
        mut row: ModelRow,
        keeps: bool,
        rng: &mut StdRng,
    ) -> bool {
        let before = self.take(old_key);
        let home = before.as_ref().map(|(page, _)| *page);
        if keeps {
            row.ballast = before.map(|(_, row)| row.ballast).unwrap_or_default();
        }
        let numbered = self.pages.iter().enumerate();
        let roomy = numbered.filter(|(_, rows)| rows.len() < PAGE_ROWS);
        let roomy: Vec<usize> = roomy.map(|(page, _)| page).collect();
        let place = if roomy.is_empty() || rng.random_bool(0.02) {
            self.pages.len()
        } else {
            roomy[rng.random_range(0..roomy.len())]
        };
        if place == self.pages.len() {
            self.pages.push(Vec::new());
        }
        if let Some(page) = self.pages.get_mut(place) {
            page.push((key, row));
        }
        home.is_some_and(|home| home != place)
    }

    /// Removes a row. Returns its page and the row.
    pub(super) fn take(&mut self, key: u64) -> Option<(usize, ModelRow)> {
        self.pages
            .iter_mut()
            .enumerate()
            .find_map(|(number, page)| {
                let at = page.iter().position(|(other, _)| *other == key)?;
                Some((number, page.remove(at).1))
            })
    }

    /// Moves the table to a new file, with or without its rows.
    pub(super) fn replace_file(&mut self, file: FileNode, xid: u32, keeps_rows: bool) {
        self.layout.file_node = file;
        self.file_xid = xid;
        let rows: Vec<_> = std::mem::take(&mut self.pages)
            .into_iter()
            .flatten()
            .collect();
        if keeps_rows {
            self.pages = rows.chunks(PAGE_ROWS).map(<[_]>::to_vec).collect();
        }
    }

    /// Adds a column with this value in every row.
    pub(super) fn add_column(&mut self, attnum: i16, value: u64) {
        self.layout.columns.push(extra_column(attnum));
        self.rows_mut().for_each(|row| row.extra.push(value));
    }

    /// Drops the last added column, if any.
    pub(super) fn drop_column(&mut self) {
        if self.layout.columns.len() > COLUMNS {
            self.layout.columns.pop();
            for row in self.rows_mut() {
                row.extra.pop();
            }
        }
    }

    fn rows_mut(&mut self) -> impl Iterator<Item = &mut ModelRow> {
        self.pages.iter_mut().flatten().map(|(_, row)| row)
    }
}
