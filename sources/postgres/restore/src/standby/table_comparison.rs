//! Compares a table of a standby with a state, and writes only the rows that differ.
//!
//! Both sides are sorted on the disk by the digests of their rows. That needs no key, and no knowledge of
//! what the standby has.

use futures::TryStreamExt;
use holdfast_postgres_layer::fingerprint::{RowForms, SumBuffers, TableSum};
use holdfast_postgres_log::fold::{Fold, FoldEntry, FoldedRows, NetChanges, Op};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::{Column, Oid};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::{RowBlock, TableItem, TableReader};
use holdfast_source::LayerReader;
use holdfast_types::{Digest, Fault};
use std::cmp::Ordering;
use std::sync::Arc;
use tokio_postgres::types::Type;

use super::table_writer::{StoredRows, TableWriter, make_entry};

/// Sorts rows by their digests, and keeps equal ones apart.
struct DigestSorter {
    fold: Fold,
    forms: RowForms,
    count: u64,
    buffer: Vec<u8>,
}

impl DigestSorter {
    /// Keeps `value` in the place of `row`. Blocking.
    fn add(&mut self, row: &[u8], value: Tuple) -> Result<(), Fault> {
        let digest = Digest::of(self.forms.make_comparable(row, &mut self.buffer)?);
        self.count += 1;
        let key = Key::join(&[Some(&digest.0), Some(&self.count.to_be_bytes())])?;
        self.fold.put(make_entry(key, value))
    }

    /// Blocking.
    fn add_block(&mut self, block: &RowBlock, columns: usize) -> Result<(), Fault> {
        for row in rows_of(&block.bytes, columns) {
            let row = row?;
            self.add(row, Tuple::parse(block.bytes.slice_ref(row), columns)?)?;
        }
        Ok(())
    }
}

/// The rows of one side that have no partner on the other.
struct UnmatchedRows {
    own: FoldedRows,
    other: FoldedRows,
    /// The first row of the other side that is not passed yet.
    ahead: Option<FoldEntry>,
}

impl UnmatchedRows {
    fn find(own: &NetChanges, other: &NetChanges) -> impl StoredRows + use<> {
        let mut rows = Self {
            own: own.rows(),
            other: other.rows(),
            ahead: None,
        };
        std::iter::from_fn(move || rows.read_next().transpose())
    }

    fn read_next(&mut self) -> Result<Option<Tuple>, Fault> {
        while let Some(FoldEntry {
            version,
            op: Op::Put { row, .. },
        }) = self.own.next_entry()?
        {
            if !self.take_partner(&version.key)? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn take_partner(&mut self, key: &Key) -> Result<bool, Fault> {
        loop {
            if self.ahead.is_none() {
                self.ahead = self.other.next_entry()?;
            }
            let order = self
                .ahead
                .as_ref()
                .map(|it| it.version.key.parts().next().cmp(&key.parts().next()));
            if order.is_none_or(Ordering::is_gt) {
                return Ok(false);
            }
            self.ahead = None;
            if order == Some(Ordering::Equal) {
                return Ok(true);
            }
        }
    }
}

fn describe_address() -> Column {
    Column {
        attnum: -1,
        name: "ctid".to_owned(),
        type_oid: Oid(Type::TID.oid()),
        typmod: -1,
        type_name: Type::TID.name().to_owned(),
        collation: None,
        not_null: true,
        as_text: false,
    }
}

impl TableWriter<'_> {
    pub(super) async fn read_forms(&self) -> Result<RowForms, Fault> {
        let layout = self.layout;
        RowForms::read(self.session, layout, &layout.schema, &layout.name).await
    }

    /// An extension's table has further rows, which the backup leaves to the extension.
    fn write_query(&self, columns: &[String]) -> String {
        let filter = self.layout.filter.as_deref().unwrap_or_default();
        format!(
            "SELECT {} FROM (SELECT ctid, * FROM ONLY {} {filter}) t",
            columns.join(", "),
            self.table
        )
    }

    /// Sums the standby's rows.
    pub(super) async fn sum(&self, forms: &RowForms) -> Result<TableSum, Fault> {
        let columns = self.list_columns();
        let forms = forms.clone();
        let mut buffers = SumBuffers::default();
        let add =
            move |sum: &mut TableSum, row: Tuple| forms.add_row(sum, row.bytes(), &mut buffers);
        self.read(
            &self.write_query(&columns),
            columns.len(),
            TableSum::default(),
            add,
        )
        .await
    }

    /// Gives the table the rows of a state. The inner error is that of the state's checks.
    pub(super) async fn correct(
        &self,
        state: &Arc<TableReader>,
        layer_reader: &dyn LayerReader,
    ) -> Result<Result<(), Fault>, Fault> {
        let forms = self.read_forms().await?;
        let present = self.sort_addresses(&forms).await?;
        let mut wanted = self.start_sorter("wanted", &forms).await?;
        let mut checked = Ok(());
        let columns = self.layout.columns.len();
        let mut items = state.read(forms, layer_reader, Ok);
        while let Some(item) = items.try_next().await? {
            match item {
                TableItem::Rows(block, _) => {
                    wanted = self
                        .scratch
                        .blocking(move |_| wanted.add_block(&block, columns).map(|()| wanted))
                        .await?;
                }
                TableItem::End(sum) => checked = sum.map(drop),
            }
        }
        let wanted = self.scratch.blocking(|_| wanted.fold.finish()).await?;
        if present.entries() > 0 {
            self.stage(
                vec![describe_address()],
                UnmatchedRows::find(&present, &wanted),
            )
            .await?;
            self.delete_staged("t.ctid OPERATOR(pg_catalog.=) s.k0")
                .await?;
        }
        self.insert(UnmatchedRows::find(&wanted, &present)).await?;
        Ok(checked)
    }

    async fn start_sorter(
        &self,
        part: &'static str,
        forms: &RowForms,
    ) -> Result<DigestSorter, Fault> {
        Ok(DigestSorter {
            fold: self.start_fold(part).await?,
            forms: forms.clone(),
            count: 0,
            buffer: Vec::new(),
        })
    }

    /// Returns the addresses of the standby's rows.
    async fn sort_addresses(&self, forms: &RowForms) -> Result<NetChanges, Fault> {
        let mut columns = self.list_columns();
        columns.push("t.ctid".to_owned());
        let add = |sorter: &mut DigestSorter, row: Tuple| {
            let mut fields = Vec::from_iter(row.fields());
            let address = Tuple::build(fields.pop().into_iter())?;
            sorter.add(Tuple::build(fields.into_iter())?.bytes(), address)
        };
        let sorter = self.start_sorter("present", forms).await?;
        let sorter = self
            .read(&self.write_query(&columns), columns.len(), sorter, add)
            .await?;
        self.scratch.blocking(|_| sorter.fold.finish()).await
    }
}
