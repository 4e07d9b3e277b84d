//! Finds the rows of a standby's table by their values: to compare it with a state, or because it has no key.
//!
//! Rows are sorted on the disk by their digests, and only those without a partner are written.

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, future};
use holdfast_postgres_layer::fingerprint::{RowForms, SumBuffers, TableSum};
use holdfast_postgres_log::fold::{ChangedKeys, Fold, FoldEntry, FoldedRows, NetChanges, Op};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::multiset::{content_key, content_of};
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::{Column, Oid};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::point::RestoredPoint;
use holdfast_postgres_state::table_copies::{RowSink, TableCopies};
use holdfast_postgres_state::{RowBlock, TableItem, TableReader};
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::cmp::Ordering;
use std::sync::Arc;
use tokio_postgres::types::Type;

use super::table_writer::{ApplyOutcome, StoredRows, TableWriter, make_entry};

/// What makes two rows equal.
#[derive(Clone)]
enum RowEquality {
    Comparable(RowForms),
    /// The log only has this digest of a removed row.
    AsLogged(RowIdentity),
}

/// Sorts rows by their digests, and keeps equal ones apart.
struct DigestSorter {
    fold: Fold,
    equality: RowEquality,
    columns: usize,
    count: u64,
    buffer: Vec<u8>,
}

impl DigestSorter {
    fn digest(&mut self, row: &[u8]) -> Result<Key, Fault> {
        content_key(match &self.equality {
            RowEquality::Comparable(forms) => forms.make_comparable(row, &mut self.buffer)?,
            RowEquality::AsLogged(identity) => identity.convert(row, &mut self.buffer),
        })
    }

    /// Keeps a value under the digest that a key begins with. Blocking.
    fn add(&mut self, key: &Key, value: Tuple) -> Result<(), Fault> {
        self.count += 1;
        let key = Key::join(&[key.parts().next(), Some(&self.count.to_be_bytes())])?;
        self.fold.put(make_entry(key, value))
    }
}

impl RowSink for DigestSorter {
    fn take(&mut self, row: &[u8]) -> Result<(), Fault> {
        let digest = self.digest(row)?;
        self.add(
            &digest,
            Tuple::parse(Bytes::copy_from_slice(row), self.columns)?,
        )
    }
}

/// The rows of one side, each with whether it has a partner on the other.
struct MatchedRows {
    own: FoldedRows,
    other: FoldedRows,
    /// The first row of the other side that is not passed yet.
    ahead: Option<FoldEntry>,
}

impl MatchedRows {
    fn new(own: &NetChanges, other: &NetChanges) -> Self {
        Self {
            own: own.rows(),
            other: other.rows(),
            ahead: None,
        }
    }

    fn with_partner(mut self) -> impl StoredRows {
        std::iter::from_fn(move || self.read_next(true).transpose()).map(|entry| Ok(entry?.1))
    }

    fn without_partner(mut self) -> impl StoredRows {
        std::iter::from_fn(move || self.read_next(false).transpose()).map(|entry| Ok(entry?.1))
    }

    fn read_next(&mut self, has_partner: bool) -> Result<Option<(Key, Tuple)>, Fault> {
        while let Some(FoldEntry {
            version,
            op: Op::Put { row, .. },
        }) = self.own.next_entry()?
        {
            if self.take_partner(&version.key)? == has_partner {
                return Ok(Some((version.key, row)));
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
                .map(|entry| entry.version.key.parts().next().cmp(&key.parts().next()));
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

/// Streams the rows of a state, and leaves the result of its checks in `checked`.
fn read_blocks<'a>(
    state: &Arc<TableReader>,
    forms: RowForms,
    layer_reader: &'a dyn LayerReader,
    checked: &'a Mutex<Result<(), Fault>>,
) -> BoxStream<'a, Result<RowBlock, Fault>> {
    let blocks = state
        .read(forms, layer_reader, Ok)
        .try_filter_map(|item| match item {
            TableItem::Rows(block, _) => future::ok(Some(block)),
            TableItem::End(sum) => {
                *checked.lock() = sum.map(drop);
                future::ok(None)
            }
        });
    blocks.boxed()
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
    pub(crate) async fn read_forms(&self) -> Result<RowForms, Fault> {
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
    pub(crate) async fn sum(&self, forms: &RowForms) -> Result<TableSum, Fault> {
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
    pub(crate) async fn correct(
        &self,
        state: &Arc<TableReader>,
        layer_reader: &dyn LayerReader,
    ) -> Result<Result<(), Fault>, Fault> {
        let forms = self.read_forms().await?;
        let equality = RowEquality::Comparable(forms.clone());
        let present = self.sort_addresses(&equality, None).await?;
        if present.entries() == 0 {
            return self.load(state, layer_reader).await;
        }
        let checked = Mutex::new(Ok(()));
        let mut wanted = self.start_sorter("wanted", &equality).await?;
        let mut blocks = read_blocks(state, forms, layer_reader, &checked);
        while let Some(block) = blocks.try_next().await? {
            let adding = self.scratch.blocking(move |_| {
                for row in rows_of(&block.bytes, wanted.columns) {
                    wanted.take(row?)?;
                }
                Ok(wanted)
            });
            wanted = adding.await?;
        }
        let wanted = self.scratch.blocking(|_| wanted.fold.finish()).await?;
        self.delete_at(MatchedRows::new(&present, &wanted).without_partner())
            .await?;
        self.insert_accepted(|| {
            self.stream_blocks(MatchedRows::new(&wanted, &present).without_partner())
        })
        .await?;
        Ok(checked.lock().clone())
    }

    /// Adds all rows of a state. Returns as [`Self::correct`].
    pub(crate) async fn load(
        &self,
        state: &Arc<TableReader>,
        layer_reader: &dyn LayerReader,
    ) -> Result<Result<(), Fault>, Fault> {
        let forms = self.read_forms().await?;
        let checked = Mutex::new(Ok(()));
        self.insert_accepted(|| read_blocks(state, forms.clone(), layer_reader, &checked))
            .await?;
        Ok(checked.into_inner())
    }

    /// Moves a scanned table from the copies of an earlier point to those of another.
    pub(crate) async fn apply_copies(
        self,
        earlier: &TableCopies,
        point: &RestoredPoint,
        layer_reader: &dyn LayerReader,
    ) -> Result<ApplyOutcome, Fault> {
        let equality = RowEquality::Comparable(self.read_forms().await?);
        let writing = async {
            let sorters = [
                self.start_sorter("removed", &equality).await?,
                self.start_sorter("added", &equality).await?,
            ];
            let reading = point.read_difference(
                self.scratch.env(),
                self.layout.oid,
                earlier,
                sorters,
                layer_reader,
            );
            self.exchange(reading.await?).await
        };
        Ok(self
            .attempt(Box::pin(writing))
            .await?
            .map_or(ApplyOutcome::Unable, |_| ApplyOutcome::Applied))
    }

    /// Applies the log's changes of a table without a key. Returns as [`Self::exchange`].
    pub(crate) async fn apply_multiset(
        &self,
        changes: impl Iterator<Item = Result<FoldEntry, Fault>> + Send + 'static,
    ) -> Result<i64, Fault> {
        let equality = RowEquality::AsLogged(self.identity.clone());
        let mut removed = self.start_sorter("removed", &equality).await?;
        let mut added = self.start_sorter("added", &equality).await?;
        let sorting = self.scratch.blocking(|_| {
            for change in changes {
                let FoldEntry { version, op } = change?;
                match op {
                    Op::Delete => removed.add(&version.key, Tuple::build(std::iter::empty())?)?,
                    Op::Put { row, .. } => added.add(&version.key, row)?,
                }
            }
            Ok([removed, added])
        });
        self.exchange(sorting.await?).await
    }

    /// Removes some rows and adds others. It reads the table only if a row is really gone. Returns the number of
    /// rows added, less those removed.
    async fn exchange(&self, [removed, added]: [DigestSorter; 2]) -> Result<i64, Fault> {
        let equality = removed.equality.clone();
        let mut gone = self.start_fold("gone").await?;
        let mut digests = self.start_fold("digests").await?;
        let cancelling = self.scratch.blocking(|_| {
            let removed = removed.fold.finish()?;
            let added = added.fold.finish()?;
            let mut rows = MatchedRows::new(&removed, &added);
            let nothing = Tuple::build(std::iter::empty())?;
            while let Some((key, _)) = rows.read_next(false)? {
                digests.put(make_entry(content_of(&key)?, nothing.clone()))?;
                gone.put(make_entry(key, nothing.clone()))?;
            }
            Ok((removed, added, gone.finish()?, digests.finish()?.touched()?))
        });
        let (removed, added, gone, digests) = cancelling.await?;
        if gone.entries() > 0 {
            let present = self.sort_addresses(&equality, Some(digests)).await?;
            if self
                .delete_at(MatchedRows::new(&present, &gone).with_partner())
                .await?
                < gone.entries()
            {
                return Err(Fault::not_found("a removed row is missing"));
            }
        }
        self.insert(MatchedRows::new(&added, &removed).without_partner())
            .await?;
        Ok(added.entries().cast_signed() - removed.entries().cast_signed())
    }

    async fn delete_at(&self, addresses: impl StoredRows) -> Result<u64, Fault> {
        self.stage(vec![describe_address()], addresses).await?;
        self.delete_staged("t.ctid OPERATOR(pg_catalog.=) s.k0")
            .await
    }

    async fn start_sorter(
        &self,
        part: &'static str,
        equality: &RowEquality,
    ) -> Result<DigestSorter, Fault> {
        Ok(DigestSorter {
            fold: self.start_fold(part).await?,
            equality: equality.clone(),
            columns: self.layout.columns.len(),
            count: 0,
            buffer: Vec::new(),
        })
    }

    /// Returns the addresses of the standby's rows, or of those with some digests.
    async fn sort_addresses(
        &self,
        equality: &RowEquality,
        digests: Option<ChangedKeys>,
    ) -> Result<NetChanges, Fault> {
        let mut columns = self.list_columns();
        columns.push("t.ctid".to_owned());
        let add = move |sorter: &mut DigestSorter, row: Tuple| {
            let mut fields: Vec<_> = row.fields().collect();
            let address = fields.pop();
            let digest = sorter.digest(Tuple::build(fields.into_iter())?.bytes())?;
            match &digests {
                Some(wanted) if !wanted.contains(Oid(0), &digest)? => Ok(()),
                _ => sorter.add(&digest, Tuple::build(address.into_iter())?),
            }
        };
        let sorter = self.start_sorter("present", equality).await?;
        let sorter = self
            .read(&self.write_query(&columns), columns.len(), sorter, add)
            .await?;
        self.scratch.blocking(|_| sorter.fold.finish()).await
    }
}
