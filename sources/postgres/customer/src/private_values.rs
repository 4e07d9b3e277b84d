//! Finds what only the values of a row show: a secret among its settings, or a mark that it is internal or deleted.

use crate::binding::{RowValues, TableBinding};
use crate::vocabulary::{
    Mark, has_secret_entry, is_ending, is_internal_audience, is_label_column, is_private_audience,
    is_secret_column, is_value_column, list_entry_names,
};

impl TableBinding {
    fn has_text(&self, row: &RowValues<'_>, column: usize, test: impl Fn(&str) -> bool) -> bool {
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

    /// `test` judges a text, whatever its column is named like.
    fn has_mark(
        &self,
        row: &RowValues<'_>,
        marks: &[(usize, Mark)],
        test: fn(&str) -> bool,
    ) -> bool {
        let columns = &self.map.tables.all[self.table].columns;
        marks.iter().any(|(column, mark)| {
            let form = columns[*column].form;
            let is_flag = form.is_number() || !form.may_hold_secret();
            match mark {
                Mark::Set if is_flag => self.is_set(row, *column),
                Mark::False => {
                    is_flag && self.read_value(row, *column).is_some() && !self.is_set(row, *column)
                }
                Mark::Set | Mark::Text => self.has_text(row, *column, test),
            }
        })
    }

    /// Whether a note says that it is not for everybody, by `internal = true` or by `visibility = 'staff_only'`.
    pub(crate) fn is_marked_internal(&self, row: &RowValues<'_>) -> bool {
        let role = &self.map.roles[self.table];
        let test = if role.is_of_helpdesk {
            is_private_audience
        } else {
            is_internal_audience
        };
        role.is_marked_internal || self.has_mark(row, &role.internal_marks, test)
    }

    /// Whether a membership says that it has ended, by `left_at` or by `status = 'removed'`.
    pub(crate) fn is_marked_ended(&self, row: &RowValues<'_>) -> bool {
        self.is_marked_deleted(row)
            || self.has_mark(row, &self.map.roles[self.table].ending_marks, is_ending)
    }

    /// Whether a value repeats a column of the staff's notes, as an entry of an audit log does.
    fn quotes_staff_note(&self, row: &RowValues<'_>, column: usize) -> bool {
        let is_withheld = |name: &str| {
            let mut tables = self.map.roles.iter().zip(&self.map.tables.all);
            tables.any(|(role, own)| {
                role.staff_notes
                    .iter()
                    .any(|column| own.columns[*column].name == name)
            })
        };
        self.has_text(row, column, |text| list_entry_names(text).any(is_withheld))
    }

    pub(crate) fn has_quoted_staff_note(&self, row: &RowValues<'_>) -> bool {
        let mut containers = self.map.roles[self.table].containers.iter();
        containers.any(|column| self.quotes_staff_note(row, *column))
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
                || self.quotes_staff_note(row, *column)
                || is_value_column(&own.columns[*column].name) && is_labelled()
        };
        let containers = &self.map.roles[self.table].containers;
        containers.iter().copied().filter(has_secret).collect()
    }
}
