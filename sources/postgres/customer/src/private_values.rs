//! Finds what only the values of a row show: a secret among its settings, or a mark that it is internal or deleted.

use crate::binding::{RowValues, TableBinding};
use crate::vocabulary::{
    has_secret_entry, is_internal_audience, is_label_column, is_secret_column, is_value_column,
};

impl TableBinding {
    fn has_text(&self, row: &RowValues<'_>, column: usize, test: fn(&str) -> bool) -> bool {
        self.read_value(row, column)
            .is_some_and(|(value, _)| test(&String::from_utf8_lossy(value)))
    }

    /// Whether a flag is true, or a time is set.
    fn is_set(&self, row: &RowValues<'_>, column: usize) -> bool {
        self.read_value(row, column)
            .is_some_and(|(value, _)| value.iter().any(|byte| *byte != 0))
    }

    pub(crate) fn is_marked_deleted(&self, row: &RowValues<'_>) -> bool {
        let mut marks = self.map.roles[self.table].deletion_marks.iter();
        marks.any(|column| self.is_set(row, *column))
    }

    /// Whether a note says that it is not for everybody, by `internal = true` or by `visibility = 'staff_only'`.
    pub(crate) fn is_marked_internal(&self, row: &RowValues<'_>) -> bool {
        let columns = &self.map.tables.all[self.table].columns;
        let mut marks = self.map.roles[self.table].internal_marks.iter();
        marks.any(|column| {
            let own = &columns[*column];
            if is_internal_audience(&own.name)
                && (own.form.is_number() || !own.form.may_hold_secret())
            {
                self.is_set(row, *column)
            } else {
                self.has_text(row, *column, is_internal_audience)
            }
        })
    }

    /// Lists the columns in which a row has a secret, although other rows may have none there.
    pub(crate) fn list_hidden_secrets(&self, row: &RowValues<'_>) -> Box<[usize]> {
        let own = &self.map.tables.all[self.table];
        let names_secret = |label: &str| !label.contains(' ') && is_secret_column(label);
        let is_labelled = || {
            let mut columns = own.list_column_names().enumerate();
            columns.any(|(column, name)| {
                is_label_column(name) && self.has_text(row, column, names_secret)
            })
        };
        let has_secret = |column: &usize| {
            self.has_text(row, *column, has_secret_entry)
                || is_value_column(&own.columns[*column].name) && is_labelled()
        };
        let containers = &self.map.roles[self.table].containers;
        containers.iter().copied().filter(has_secret).collect()
    }
}
