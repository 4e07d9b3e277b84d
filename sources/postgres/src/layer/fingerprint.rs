//! Table fingerprints: the row count, byte count and order-independent digest that compare a
//! restore with its manifest.
//!
//! Array and composite values embed the OIDs of user-defined types, which differ between databases.
//! The sum excludes them ([`RowForms`]).

mod forms;
mod shape;

pub use forms::RowForms;

use crate::log::pages::copy_statement;
use crate::server::copy::CopyRows;
use crate::server::identifier::qualified;
use crate::server::layout::{Layout, Oid};
use crate::server::search_path::{AS_PLANNED, set_path};
use crate::server::session::{Purpose, Session};
use holdfast_types::{Fault, RowSum};

/// Reads a table and sums its rows. The table's name and column order may differ from the layout.
/// Columns are read by name, in the layout's formats.
///
/// # Errors
/// `InvalidArgument` if this is not a data session, because text could be converted. Any server
/// error.
pub async fn fingerprint(
    session: &Session,
    layout: &Layout,
    schema: &str,
    table: &str,
) -> Result<RowSum, Fault> {
    let info = session.info();
    if info.client_encoding != info.server_encoding {
        return Err(Fault::invalid(format!(
            "row checksums need a data session, not this one ({:?})",
            Purpose::Data
        )));
    }
    let forms = RowForms::read(session, layout, schema, table).await?;
    let named = Layout {
        schema: schema.to_owned(),
        name: table.to_owned(),
        filter: None,
        ..layout.clone()
    };
    let sql = copy_statement(&named, None, session.spelling());
    let is_planned = sql.contains(AS_PLANNED);
    if is_planned {
        session.execute("BEGIN").await?;
        let table = forms::text(session.spelling(), &qualified(schema, table));
        let oid = format!("SELECT {table}::pg_catalog.regclass::pg_catalog.oid");
        let oid = session.query_one(&oid, &[]).await?.get(0);
        set_path(session, Oid(oid)).await?;
    }
    let mut rows = CopyRows::new(session.copy_out(&sql).await?, layout.columns.len());
    let mut sum = RowSum::default();
    while let Some(row) = rows.next().await? {
        forms.add(&mut sum, &row)?;
    }
    if is_planned {
        session.execute("COMMIT").await?;
    }
    Ok(sum)
}
