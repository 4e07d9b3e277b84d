//! Describes the changes that `test_decoding` prints, by their table and the names and types of their
//! columns.
//!
//! The catalogs are read after the changes were made, so they may be out of step with a line. They
//! only suggest which values to keep, and how to convert the values. Every reader compares the
//! resulting description with a layout. A wrong suggestion therefore costs a new copy of the table,
//! and never gives a wrong row.

use bytes::Bytes;
use holdfast_postgres_schema::system_catalog::read_value_types;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::pgoutput::{Column, Relation};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::test_decoding::{
    PrintedChange, PrintedField, PrintedName, PrintedValue, unquote,
};
use holdfast_postgres_server::text_form::ValueType;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::carry::keeps_form;

/// The number of signatures after which all are forgotten. Deletions under `REPLICA IDENTITY FULL`
/// have one for each combination of nulls.
const MAX_SIGNATURES: usize = 20_000;

const SCHEMA_NAMED: &str = "SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname = $1";

/// The oldest transaction whose catalog rows the decoding of a slot may see as new.
const HORIZON: &str = "SELECT catalog_xmin::pg_catalog.text FROM pg_catalog.pg_replication_slots WHERE slot_name = $1";

/// Selects the tables in `$1` whose schemas were last written before the transaction `$2`.
const IN_OLD_SCHEMAS: &str = "
SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace,
    pg_catalog.age($2::pg_catalog.text::pg_catalog.xid) AS horizon (age)
WHERE c.oid = ANY ($1) AND horizon.age >= 0 AND pg_catalog.age(n.xmin) NOT BETWEEN 0 AND horizon.age";

const TYPE_NAMED: &str =
    "SELECT oid FROM pg_catalog.pg_type WHERE pg_catalog.format_type(oid, NULL) = $1";

/// Which of a table's columns a line has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LineKind {
    /// The line has all columns.
    Row,
    /// The line has the columns of the replica identity.
    Deletion,
    /// The line has no columns.
    Truncation,
}

/// A table with the columns that some of its changes have.
#[derive(Debug)]
pub(super) struct Signature {
    pub(super) relation: Relation,
    /// For each of the relation's columns, its place among the printed ones, and its type if that is
    /// known. Generated columns are left out.
    pub(super) sources: Vec<(usize, Option<Arc<ValueType>>)>,
    /// The places of the key's columns among the printed ones.
    key: Vec<usize>,
    /// The kept table that has its name.
    pub(super) table: Option<Oid>,
    /// The kept tables that the log no longer continues after such a change.
    pub(super) spoils: Vec<Oid>,
}

impl Signature {
    /// Whether an update does not say which row it changes: it has no old key, and a TOAST value of
    /// its new key is not printed. The table then had no replica identity.
    pub(super) fn lacks_key(&self, change: &PrintedChange<'_>) -> bool {
        let mut key = self
            .key
            .iter()
            .filter_map(|place| change.fields.get(*place));
        change.old.is_none() && key.any(|field| matches!(field.value, PrintedValue::Unchanged))
    }
}

/// The signatures that were seen so far, and the tables whose values are kept.
#[derive(Debug, Default)]
pub(super) struct Signatures {
    /// By their schemas and names.
    tables: BTreeMap<(String, String), Arc<Layout>>,
    /// By their names and OIDs. A type also stays under its former names.
    types: BTreeMap<(String, Oid), Arc<ValueType>>,
    /// By their printed form.
    known: BTreeMap<Vec<u8>, Arc<Signature>>,
    printed: Vec<u8>,
    /// The slot's [`HORIZON`] before the first line.
    horizon: Option<String>,
    /// If they are given, the values of a table under any other name are kept too.
    pub(super) known_names: Option<BTreeSet<QualifiedName>>,
}

impl Signatures {
    /// Keeps the values of these tables from now on. Of two with one name, the later counts.
    pub(super) async fn keep_tables(
        &mut self,
        session: &Session,
        slot: &str,
        layouts: &[Arc<Layout>],
    ) -> Result<(), Fault> {
        if self.horizon.is_none() {
            let rows = session.query(HORIZON, &[&slot]).await?;
            self.horizon = rows.first().and_then(|row| row.get(0));
        }
        let columns = layouts.iter().flat_map(|layout| &layout.columns);
        let types = columns.map(|column| column.type_oid).collect();
        self.read_types(session, &types).await?;
        let name = |layout: &Layout| (layout.schema.clone(), layout.name.clone());
        self.tables = layouts
            .iter()
            .map(|layout| (name(layout), Arc::clone(layout)))
            .collect();
        self.known.clear();
        Ok(())
    }

    /// Makes every signature new again.
    pub(super) fn forget(&mut self) {
        self.known.clear();
    }

    /// Returns the signature of a change, and whether the signature is new. A new signature may
    /// reuse the number of an earlier signature.
    pub(super) async fn find(
        &mut self,
        session: &Session,
        table: PrintedName<'_>,
        fields: &[PrintedField<'_>],
        line: LineKind,
    ) -> Result<(Arc<Signature>, bool), Fault> {
        self.printed.clear();
        self.printed.push(line as u8);
        let names = fields
            .iter()
            .flat_map(|field| [field.name, field.type_name]);
        for name in [table.schema, table.name].into_iter().chain(names) {
            self.printed.extend_from_slice(name);
            self.printed.push(0);
        }
        if let Some(known) = self.known.get(&self.printed) {
            return Ok((Arc::clone(known), false));
        }
        if self.known.len() == MAX_SIGNATURES {
            self.known.clear();
        }
        let new = Box::pin(self.describe(session, table, fields, line));
        let new = Arc::new(new.await?);
        self.known.insert(self.printed.clone(), Arc::clone(&new));
        Ok((new, true))
    }

    async fn describe(
        &mut self,
        session: &Session,
        table: PrintedName<'_>,
        fields: &[PrintedField<'_>],
        line: LineKind,
    ) -> Result<Signature, Fault> {
        let schema = to_utf8(session, &unquote(table.schema)).await?;
        let name = (schema, to_utf8(session, &unquote(table.name)).await?);
        let layout = self.tables.get(&name).cloned();
        let is_unknown = self
            .known_names
            .as_ref()
            .is_some_and(|known| !known.contains(&QualifiedName::new(&name.0, &name.1)));
        let mut columns = Vec::new();
        let mut sources = Vec::new();
        let mut key = Vec::new();
        let mut has_types = true;
        for (place, field) in fields.iter().enumerate() {
            let name = to_utf8(session, &unquote(field.name)).await?;
            let value_type = match &layout {
                Some(layout) if layout.generated.contains(&name) => continue,
                Some(layout) => {
                    if layout.key_columns().any(|column| column.name == name) {
                        key.push(place);
                    }
                    let planned = layout.columns.iter().find(|column| column.name == name);
                    let type_name = to_utf8(session, field.type_name).await?;
                    let planned = planned.map(|column| column.type_oid);
                    let found = self.find_type(session, type_name, planned).await?;
                    has_types &= found.as_ref().is_some_and(|found| {
                        planned.is_none_or(|planned| keeps_form(found.oid, planned))
                    });
                    found
                }
                None if is_unknown => {
                    let type_name = to_utf8(session, field.type_name).await?;
                    self.find_type(session, type_name, None).await?
                }
                None => None,
            };
            columns.push(Column {
                is_key: false,
                name: name.into(),
                type_oid: value_type
                    .as_ref()
                    .map_or(Oid(0), |value_type| value_type.oid),
                typmod: -1,
            });
            sources.push((place, value_type));
        }
        let table = layout.as_ref().map(|layout| layout.oid);
        // Without a replica identity, a deletion does not say which row it removes.
        let lacks_key = line == LineKind::Deletion
            && fields.is_empty()
            && layout.as_ref().is_some_and(|layout| layout.is_tracked());
        let spoils = match table {
            Some(table) if lacks_key || !has_types => vec![table],
            Some(_) => Vec::new(),
            None => self.find_namesakes(session, &name.0, &name.1).await?,
        };
        let relation = Relation {
            oid: Oid(u32::try_from(self.known.len() + 1).unwrap_or_default()),
            schema: Bytes::from(name.0),
            name: Bytes::from(name.1),
            identity: match line {
                _ if layout.is_none() && !is_unknown => Relation::NAMED_EMPTY,
                LineKind::Row => Relation::NAMED,
                LineKind::Deletion | LineKind::Truncation => Relation::NAMED_KEY,
            },
            columns,
        };
        Ok(Signature {
            relation,
            sources,
            key,
            table,
            spoils,
        })
    }

    /// Returns the kept tables that a line may belong to, if the line's schema no longer exists. A
    /// table is ruled out if its schema was not written since decoding began, because that schema
    /// cannot have been renamed.
    async fn find_namesakes(
        &self,
        session: &Session,
        schema: &str,
        name: &str,
    ) -> Result<Vec<Oid>, Fault> {
        let namesakes = self.tables.values().filter(|layout| layout.name == name);
        let mut namesakes: BTreeSet<_> = namesakes.map(|layout| layout.oid.0).collect();
        if namesakes.is_empty() || !session.query(SCHEMA_NAMED, &[&schema]).await?.is_empty() {
            return Ok(Vec::new());
        }
        let oids: Vec<_> = namesakes.iter().copied().collect();
        for row in session
            .query(IN_OLD_SCHEMAS, &[&oids, &self.horizon])
            .await?
        {
            namesakes.remove(&row.get(0));
        }
        Ok(namesakes.into_iter().map(Oid).collect())
    }

    /// Finds a type by its name. If several have had it, the `planned` one is meant.
    async fn find_type(
        &mut self,
        session: &Session,
        name: String,
        planned: Option<Oid>,
    ) -> Result<Option<Arc<ValueType>>, Fault> {
        let mut key = (name, planned.unwrap_or_default());
        if !self.types.contains_key(&key) {
            let rows = session.query(TYPE_NAMED, &[&key.0]).await?;
            key.1 = rows.first().map_or(Oid(0), |row| Oid(row.get(0)));
            self.read_types(session, &[key.1].into()).await?;
        }
        Ok(self.types.get(&key).cloned())
    }

    async fn read_types(&mut self, session: &Session, oids: &BTreeSet<Oid>) -> Result<(), Fault> {
        let types = read_value_types(session, oids).await?.into_iter();
        self.types
            .extend(types.map(|(name, value_type)| ((name, value_type.oid), value_type)));
        Ok(())
    }
}

/// Converts a name from the database's encoding.
async fn to_utf8(session: &Session, name: &[u8]) -> Result<String, Fault> {
    let encoding = session.info().server_encoding.as_str();
    if name.is_ascii() || ["UTF8", "SQL_ASCII"].contains(&encoding) {
        return Ok(String::from_utf8_lossy(name).into_owned());
    }
    let sql = "SELECT pg_catalog.convert_from($1, pg_catalog.getdatabaseencoding())";
    Ok(session.query_one(sql, &[&name]).await?.get(0))
}
