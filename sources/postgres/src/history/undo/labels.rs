//! Notices enum labels that mean something else now than in the stored rows.
//!
//! A stored value is the text of its label. If a label was renamed and another has taken its text, the
//! server would accept that value as the other one. The backup knows only which labels were written.

use holdfast_env::Env;
use holdfast_types::Fault;
use memchr::memmem;
use std::collections::BTreeMap;

use super::columns::ColumnMatch;
use crate::history::difference::{Side, TableDifference};
use crate::log::fold::{Entry, Op};
use crate::server::layout::FIRST_USER_OID;
use crate::server::session::Session;
use crate::server::tuple::Field;

/// The number of the fields that precede the values of a row in a [`TableDifference`].
const LEADING_FIELDS: usize = 2;

/// All labels of the types that have one of some labels.
const LABELS: &str =
    "SELECT oid::text, xmin::text, convert_to(enumlabel::text, getdatabaseencoding()) FROM pg_enum
    WHERE enumtypid IN (SELECT enumtypid FROM pg_enum WHERE oid::text = ANY ($1))";

/// Returns whether a row may have a label that another member has taken since. `stamped` is
/// [`crate::layer::catalog::RelationStamp::labels`] of the earlier state.
pub(super) async fn has_taken_label(
    env: &Env,
    session: &Session,
    stamped: &BTreeMap<String, String>,
    columns: &ColumnMatch,
    difference: &TableDifference,
) -> Result<bool, Fault> {
    if stamped.is_empty() {
        return Ok(false);
    }
    let mut written = session
        .query(LABELS, &[&Vec::from_iter(stamped.keys())])
        .await?;
    written
        .retain(|row| stamped.get(row.get::<_, &str>(0)).map(String::as_str) != Some(row.get(1)));
    if !written
        .iter()
        .any(|row| stamped.contains_key(row.get::<_, &str>(0)))
    {
        return Ok(false);
    }
    let labels: Vec<Vec<u8>> = written.iter().map(|row| row.get(2)).collect();
    let may_have_labels = Vec::from_iter(
        columns
            .columns
            .iter()
            .map(|it| it.type_oid >= FIRST_USER_OID),
    );
    let sides = Side::BOTH.map(|side| difference.rows_of(side));
    let searching = move || {
        let has_label = |field: Field<'_>| match field {
            Field::Value(value) => labels.iter().any(|it| memmem::find(value, it).is_some()),
            Field::Null | Field::Unchanged => false,
        };
        for (mut entries, rows) in sides {
            for _ in 0..rows {
                let Some(Entry {
                    op: Op::Put { row, .. },
                    ..
                }) = entries.next_entry()?
                else {
                    break;
                };
                let mut fields = row.fields().skip(LEADING_FIELDS).zip(&may_have_labels);
                if fields.any(|(field, may)| *may && has_label(field)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    };
    env.blocking(searching).await
}
