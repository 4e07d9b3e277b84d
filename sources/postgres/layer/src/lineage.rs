//! Resolves a relation across a database's consecutive layers: the objects that hold its base rows,
//! and the layers whose changes apply on top.

use futures::stream::BoxStream;
use holdfast_postgres_log::carry::{AddedValue, RowCarrier};
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::FoldEntry;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_source::{LayerReader, Row, TupleBlock};
use holdfast_types::Fault;
use std::collections::BTreeMap;

use crate::catalog::{Content, DatabaseCatalog, RelationEntry};
use crate::rows::read_final_row;
use crate::shared_rows;

/// A layer's catalog of one database.
#[derive(Debug, Clone)]
pub struct LayerCatalog {
    /// The layer's index among those being read.
    pub layer: usize,
    pub catalog: DatabaseCatalog,
    places: BTreeMap<Oid, usize>,
}

impl LayerCatalog {
    pub fn new(layer: usize, catalog: DatabaseCatalog) -> Self {
        let places = catalog
            .relations
            .iter()
            .enumerate()
            .map(|(place, entry)| (entry.layout.oid, place))
            .collect();
        Self {
            layer,
            catalog,
            places,
        }
    }

    pub fn relation(&self, oid: Oid) -> Option<&RelationEntry> {
        self.catalog.relations.get(*self.places.get(&oid)?)
    }
}

/// The base objects to which a relation's changes apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Base {
    /// There is no base.
    Nothing,
    /// The objects that the relation's spans wrote, in the layer with this index.
    Spans(usize),
    /// The named objects, in the layer with this index.
    Named(usize, Vec<String>),
    /// An object shared with other relations, in the layer with this index.
    Shared(usize, String),
    /// The relation's state before the first of these layers.
    Before,
}

/// One base object of a relation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BaseObject {
    /// A tuple object that belongs to this relation alone.
    Own(String),
    /// A row object shared with other relations.
    Shared(String),
}

impl BaseObject {
    /// Streams the relation's rows from this object.
    pub fn blocks(
        &self,
        layer_reader: &dyn LayerReader,
        layer: usize,
        relation: Oid,
    ) -> BoxStream<'static, Result<TupleBlock, Fault>> {
        match self {
            Self::Own(name) => layer_reader.tuples(layer, name),
            Self::Shared(name) => shared_rows::blocks(layer_reader, layer, name, relation),
        }
    }
}

impl Base {
    /// Returns the index of the layer that has the base, if there is one.
    pub fn place(&self) -> Option<usize> {
        match self {
            Self::Nothing | Self::Before => None,
            Self::Spans(place) | Self::Named(place, _) | Self::Shared(place, _) => Some(*place),
        }
    }

    /// Returns the layer that has a relation's base objects, and the objects.
    pub async fn objects(
        &self,
        layers: &[LayerCatalog],
        relation: Oid,
        layer_reader: &dyn LayerReader,
    ) -> Result<(usize, Vec<BaseObject>), Fault> {
        let layer = |place: &usize| {
            let layer = layers.get(*place);
            layer.ok_or_else(|| broken("a layer is missing"))
        };
        let own = |names: Vec<String>| -> Vec<BaseObject> {
            names.into_iter().map(BaseObject::Own).collect()
        };
        Ok(match self {
            Self::Nothing | Self::Before => (0, Vec::new()),
            Self::Named(place, names) => (layer(place)?.layer, own(names.clone())),
            Self::Shared(place, name) => {
                let object = BaseObject::Shared(name.clone());
                (layer(place)?.layer, vec![object])
            }
            Self::Spans(place) => {
                let layer = layer(place)?;
                let id = layer.catalog.relation_id(relation);
                (
                    layer.layer,
                    own(layer_reader.objects(layer.layer, id).await?),
                )
            }
        })
    }
}

/// The base and the changes that make up a relation's rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    pub base: Base,
    /// The indexes of the layers whose changes apply, oldest first.
    pub changes: Vec<usize>,
    /// The truncation that discards all older data.
    pub truncated: Option<ChangePosition>,
}

impl Lineage {
    /// Resolves a relation that the newest layer has. `truncated` returns the position of a layer's
    /// last truncation.
    ///
    /// # Errors
    /// `Corrupted` if the layers contradict each other.
    pub fn of(
        layers: &[LayerCatalog],
        layout: &Layout,
        truncated: impl Fn(usize, &RelationEntry) -> Option<ChangePosition>,
    ) -> Result<Self, Fault> {
        let mut lineage = Self {
            base: Base::Before,
            changes: Vec::new(),
            truncated: None,
        };
        for (place, layer) in layers.iter().enumerate().rev() {
            let entry = layer.relation(layout.oid).ok_or_else(|| {
                broken(&format!(
                    "{} is missing from an earlier layer that it depends on",
                    layout.display_name()
                ))
            })?;
            lineage.base = match &entry.content {
                Content::Definition => {
                    return Err(broken("a layer continues a relation that has no rows"));
                }
                Content::Whole { objects } => Base::Named(place, objects.clone()),
                Content::Shared { object } => match layer.catalog.shared.get(*object) {
                    Some(name) => Base::Shared(place, name.clone()),
                    None => return Err(broken("a shared object is missing")),
                },
                Content::Base | Content::Continued | Content::Carried { .. } => {
                    lineage.changes.push(place);
                    lineage.truncated = truncated(place, entry);
                    match (&entry.content, lineage.truncated) {
                        (_, Some(_)) => Base::Nothing,
                        (Content::Base, None) => Base::Spans(place),
                        _ => continue,
                    }
                }
            };
            break;
        }
        lineage.changes.reverse();
        Ok(lineage)
    }
}

/// Returns the values of the columns that some layers added to a relation, or `None` if none of them
/// carried its rows.
pub fn added_values(layers: &[LayerCatalog], relation: Oid) -> Option<Vec<AddedValue>> {
    let entries = layers.iter().filter_map(|layer| layer.relation(relation));
    let carried = entries.filter_map(|entry| match &entry.content {
        Content::Carried { added } => Some(added.clone()),
        _ => None,
    });
    carried.reduce(|earlier, later| [earlier, later].concat())
}

/// Reads the rows that one layer stores of a relation, as rows of its newest layout.
#[derive(Debug)]
pub struct StoredLayout {
    layout: Layout,
    carrier: Option<RowCarrier>,
}

impl StoredLayout {
    /// Resolves the layer at `place`. `now` is the layout in the last of `layers`.
    pub fn at(layers: &[LayerCatalog], place: usize, now: &Layout) -> Self {
        let then = layers.get(place).and_then(|layer| layer.relation(now.oid));
        let added = added_values(layers.get(place + 1..).unwrap_or_default(), now.oid);
        match then.zip(added) {
            Some((then, added)) => Self {
                carrier: Some(RowCarrier::new(&then.layout, now, &added)),
                layout: then.layout.clone(),
            },
            None => Self {
                layout: now.clone(),
                carrier: None,
            },
        }
    }

    /// Resolves the layer that has a relation's base.
    pub fn of_base(layers: &[LayerCatalog], base: &Base, now: &Layout) -> Self {
        Self::at(layers, base.place().unwrap_or(layers.len()), now)
    }

    /// Returns the places of the key's columns in a stored row.
    pub fn key_columns(&self) -> &[usize] {
        &self.layout.key
    }

    /// Decodes a changed row.
    pub fn read_change(&self, row: &Row) -> Result<FoldEntry, Fault> {
        let entry = read_final_row(row, &self.layout)?;
        match &self.carrier {
            Some(carrier) => carrier.carry_entry(entry),
            None => Ok(entry),
        }
    }

    /// Converts a block of the base. Blocking.
    pub fn read_block(&self, block: TupleBlock) -> Result<TupleBlock, Fault> {
        match &self.carrier {
            Some(carrier) => carrier.carry_block(&block),
            None => Ok(block),
        }
    }
}

/// Reads the layers of each database in the newest layer, oldest first.
///
/// # Errors
/// `Corrupted` if the layers are not consecutive.
pub async fn read_all(
    layer_reader: &dyn LayerReader,
) -> Result<BTreeMap<Oid, Vec<LayerCatalog>>, Fault> {
    let mut chains: BTreeMap<Oid, Vec<LayerCatalog>> = BTreeMap::new();
    for layer in 0..layer_reader.layers() {
        let mut now: BTreeMap<Oid, Vec<LayerCatalog>> = BTreeMap::new();
        for bytes in layer_reader.catalogs(layer).await? {
            let catalog = DatabaseCatalog::decode(&bytes)?;
            let database = catalog.database;
            let mut chain = chains.remove(&database).unwrap_or_default();
            append(&mut chain, layer, catalog)?;
            now.insert(database, chain);
        }
        chains = now;
    }
    Ok(chains)
}

/// Reads the layers of one database in a part of a chain, oldest first. The first layer may
/// continue one that is not read.
///
/// # Errors
/// `Corrupted` if the layers are not consecutive, or the last one lacks the database.
pub async fn read_part(
    layer_reader: &dyn LayerReader,
    database: Oid,
) -> Result<Vec<LayerCatalog>, Fault> {
    let mut chain = Vec::new();
    for layer in 0..layer_reader.layers() {
        match DatabaseCatalog::find(&layer_reader.catalogs(layer).await?, database)? {
            None => chain.clear(),
            Some(catalog) if layer == 0 => chain.push(LayerCatalog::new(layer, catalog)),
            Some(catalog) => append(&mut chain, layer, catalog)?,
        }
    }
    if chain.is_empty() {
        Err(broken("the last layer does not contain it"))
    } else {
        Ok(chain)
    }
}

/// Adds a database's next layer, which replaces the older ones unless it continues them.
fn append(
    chain: &mut Vec<LayerCatalog>,
    layer: usize,
    catalog: DatabaseCatalog,
) -> Result<(), Fault> {
    match (catalog.continues, chain.last()) {
        (true, Some(parent)) => check_follows(&parent.catalog, &catalog)?,
        (true, None) => return Err(broken("the previous layer is missing")),
        (false, _) => chain.clear(),
    }
    chain.push(LayerCatalog::new(layer, catalog));
    Ok(())
}

fn check_follows(parent: &DatabaseCatalog, layer: &DatabaseCatalog) -> Result<(), Fault> {
    // A layer has a later timeline only if the promoted server's history included its parent.
    let same_server = parent.system_id == layer.system_id && parent.timeline <= layer.timeline;
    if same_server && parent.end == layer.start {
        return Ok(());
    }
    Err(broken(&format!(
        "the layer of database {} that begins at {} does not follow the one that ends at {}",
        layer.facts.name.escape_debug(),
        layer.start,
        parent.end
    )))
}

pub fn broken(why: &str) -> Fault {
    Fault::corrupted(format!(
        "the layers of a database do not form a chain: {why}"
    ))
}
