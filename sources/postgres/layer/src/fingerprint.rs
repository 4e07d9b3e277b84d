//! Table fingerprints: the row count, byte count and order-independent digest that compare a
//! restore with its manifest.
//!
//! Array and composite values embed the OIDs of user-defined types, which differ between databases.
//! The sum excludes them ([`RowForms`]).

mod forms;

pub use forms::{RowForms, SumBuffers};

use holdfast_postgres_log::pages::copy_statement;
use holdfast_postgres_server::copy::CopyRows;
use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::search_path::{AS_PLANNED, set_path};
use holdfast_postgres_server::session::{Purpose, Session};
use serde::{Deserialize, Serialize};

use holdfast_types::{Fault, RowSum};

/// What some rows of a table add up to.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct TableSum {
    /// The sum of the rows as they are stored.
    #[serde(flatten)]
    pub stored: RowSum,
    /// The sum of their canonical forms, if any of those differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    canonical: Option<RowSum>,
    /// The sum of the canonical forms after a table has padded them, if that changes any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    padded: Option<RowSum>,
    /// See [`crate::row_balance`].
    #[serde(default)]
    pub surplus: i64,
}

impl TableSum {
    /// Returns the sum that is equal for equal rows, whatever their binary forms.
    pub fn canonical(&self) -> RowSum {
        self.canonical.unwrap_or(self.stored)
    }

    /// Returns the sum that rows keep when they are loaded into a table. A `character(n)` that
    /// ends at a zero byte gets its length back there.
    pub fn padded(&self) -> RowSum {
        self.padded.unwrap_or(self.canonical())
    }

    /// Whether a sum is of the same rows, in either form.
    pub fn has(&self, sum: &RowSum) -> bool {
        self.stored == *sum || self.canonical() == *sum
    }

    pub fn merge(&mut self, other: &Self) {
        if self.padded.or(other.padded).is_some() {
            let mut padded = self.padded();
            padded.merge(&other.padded());
            self.padded = Some(padded);
        }
        if self.canonical.or(other.canonical).is_some() {
            let canonical = self.canonical.get_or_insert(self.stored);
            canonical.merge(&other.canonical());
        }
        self.stored.merge(&other.stored);
        self.surplus += other.surplus;
    }
}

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
    Ok(sum_table(session, layout, schema, table).await?.stored)
}

/// Like [`fingerprint`], but also sums the canonical forms.
pub async fn sum_table(
    session: &Session,
    layout: &Layout,
    schema: &str,
    table: &str,
) -> Result<TableSum, Fault> {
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
    let mut sum = TableSum::default();
    let mut buffers = SumBuffers::default();
    while let Some(row) = rows.next().await? {
        forms.add_row(&mut sum, row.bytes(), &mut buffers)?;
    }
    if is_planned {
        session.execute("COMMIT").await?;
    }
    Ok(sum)
}
