//! The databases and tables in a track's backups: which exist at an instant, and which are gone.

use holdfast_client::{parse_instant, v1};
use holdfast_types::{Hlc, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// Something that can be restored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RestorableObject {
    Source,
    Database(String),
    /// A table, with its database and schema.
    Table(String),
}

impl RestorableObject {
    /// Parses the result of [`Self::value`].
    pub(super) fn parse(value: &str) -> Option<Self> {
        match value.split_once(':')? {
            ("source", "") => Some(Self::Source),
            (_, "") => None,
            ("database", name) => Some(Self::Database(name.to_owned())),
            ("table", name) => Some(Self::Table(name.to_owned())),
            _ => None,
        }
    }

    /// Its value in forms and addresses.
    pub(super) fn value(&self) -> String {
        match self {
            Self::Source => "source:".to_owned(),
            Self::Database(name) => format!("database:{name}"),
            Self::Table(name) => format!("table:{name}"),
        }
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Self::Source => "Everything",
            Self::Database(name) | Self::Table(name) => name,
        }
    }

    pub(super) fn target(&self) -> v1::Target {
        let mut target = v1::Target::default();
        match self {
            Self::Source => {}
            Self::Database(name) => target.databases.push(name.clone()),
            Self::Table(name) => target.tables.push(name.clone()),
        }
        target
    }
}

/// The objects that exist at the end of one layer.
#[derive(Debug)]
struct LayerObjects {
    /// The directory of its chain.
    chain: String,
    end: Hlc,
    /// The size of each object's rows in this layer.
    objects: BTreeMap<RestorableObject, u64>,
}

/// What became of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// The newest backup has it, and the server no longer does.
    Missing,
    /// The newest backup lacks it. `last` is the end of the last backup that has it.
    Dropped {
        last: Timestamp,
    },
    Exists,
}

/// A row of the list of objects.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ObjectEntry<'a> {
    pub(super) object: &'a RestorableObject,
    pub(super) fate: Fate,
    /// Its largest size in one layer, which approximates its whole size.
    pub(super) bytes: u64,
}

/// The objects of all layers that were read, in the order of the layers' ends.
#[derive(Debug, Default)]
pub(super) struct ObjectHistory(Vec<LayerObjects>);

impl ObjectHistory {
    /// Adds the layers of a chain. If `member` is not empty, only its objects count.
    pub(super) fn add(&mut self, chain: &v1::ShowBackupResponse, member: &str) {
        for layer in chain.layers.iter().filter(|layer| !layer.is_compacted()) {
            let Some(end) = parse_instant(&layer.end) else {
                continue;
            };
            let target = layer.target.clone().unwrap_or_default();
            let mut objects: BTreeMap<RestorableObject, u64> = BTreeMap::new();
            for table in layer
                .tables
                .iter()
                .filter(|table| member.is_empty() || table.member == member)
            {
                let database = &table.database;
                let name = &table.table;
                let holders = [
                    (!name.is_empty())
                        .then(|| RestorableObject::Table(format!("{database}.{name}"))),
                    target
                        .tables
                        .is_empty()
                        .then(|| RestorableObject::Database(database.clone())),
                    (target == v1::Target::default()).then_some(RestorableObject::Source),
                ];
                for holder in holders.into_iter().flatten() {
                    *objects.entry(holder).or_default() += table.size_bytes;
                }
            }
            let chain = chain.subdir.clone();
            self.0.push(LayerObjects {
                chain,
                end,
                objects,
            });
        }
        self.0.sort_by_key(|layer| layer.end);
    }

    /// Returns the last layer that ends at or before `at`, and the first that ends at or after it.
    fn around(&self, chain: &str, at: Hlc) -> [Option<&LayerObjects>; 2] {
        let layers = || self.0.iter().filter(|layer| layer.chain == chain);
        [
            layers().rfind(|layer| layer.end <= at),
            layers().find(|layer| layer.end >= at),
        ]
    }

    /// Lists the objects that exist at an instant, and all that are gone. Those come first, the
    /// most recent loss at the top. `missing` has the objects that the server lacks.
    pub(super) fn entries(
        &self,
        chain: &str,
        at: Hlc,
        missing: &BTreeSet<RestorableObject>,
    ) -> Vec<ObjectEntry<'_>> {
        let mut all: BTreeMap<&RestorableObject, (Hlc, u64)> = BTreeMap::new();
        for layer in &self.0 {
            for (object, bytes) in &layer.objects {
                let (last, most) = all.entry(object).or_insert((layer.end, 0));
                (*last, *most) = (layer.end, (*most).max(*bytes));
            }
        }
        let newest = self.0.last().map(|layer| layer.end);
        let around = self.around(chain, at);
        let mut entries = Vec::new();
        for (object, (last, bytes)) in all {
            let fate = if Some(last) != newest {
                Fate::Dropped { last: last.wall }
            } else if missing.contains(object) {
                Fate::Missing
            } else if is_in_both(around, object) {
                Fate::Exists
            } else {
                continue;
            };
            entries.push(ObjectEntry {
                object,
                fate,
                bytes,
            });
        }
        entries.sort_by_key(|entry| {
            std::cmp::Reverse(match entry.fate {
                Fate::Missing => Some(Timestamp::MAX),
                Fate::Dropped { last } => Some(last),
                Fate::Exists => None,
            })
        });
        entries
    }
}

/// Inside a layer, an object must exist at both ends of that layer.
fn is_in_both(layers: [Option<&LayerObjects>; 2], object: &RestorableObject) -> bool {
    layers
        .iter()
        .all(|layer| layer.is_some_and(|layer| layer.objects.contains_key(object)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Hlc {
        Hlc::at(Timestamp::from_millis(second * 1000))
    }

    fn table(name: &str) -> RestorableObject {
        RestorableObject::Table(format!("shop.{name}"))
    }

    /// Each layer is its end and its tables, which are all on the member `m`.
    fn chain(subdir: &str, layers: &[(u64, &str)]) -> v1::ShowBackupResponse {
        let table = |name: &str| v1::LayerTable {
            member: "m".to_owned(),
            database: "shop".to_owned(),
            table: name.to_owned(),
            size_bytes: 7,
            ..v1::LayerTable::default()
        };
        let layer = |(end, tables): &(u64, &str)| v1::Layer {
            end: at(*end).wall.to_string(),
            tables: tables.split(' ').map(table).collect(),
            ..v1::Layer::default()
        };
        v1::ShowBackupResponse {
            subdir: subdir.to_owned(),
            layers: layers.iter().map(layer).collect(),
            ..v1::ShowBackupResponse::default()
        }
    }

    fn history() -> ObjectHistory {
        let mut history = ObjectHistory::default();
        history.add(
            &chain("b", &[(30, "kept lost orders"), (40, "kept lost new")]),
            "",
        );
        history.add(
            &chain("a", &[(10, "kept old orders"), (20, "kept orders")]),
            "",
        );
        history
    }

    #[test]
    fn what_is_gone_comes_first_and_what_was_created_later_is_left_out() {
        let history = history();
        let entries = history.entries("b", at(35), &[table("lost")].into());
        let found: Vec<_> = entries
            .iter()
            .map(|entry| (entry.object.name(), entry.fate))
            .collect();
        let dropped = |second| Fate::Dropped {
            last: at(second).wall,
        };
        let expected = [
            ("shop.lost", Fate::Missing),
            ("shop.orders", dropped(30)),
            ("shop.old", dropped(10)),
            ("Everything", Fate::Exists),
            ("shop", Fate::Exists),
            ("shop.kept", Fate::Exists),
        ];
        assert_eq!(found, expected);
        assert_eq!((entries[4].bytes, entries[5].bytes), (21, 7));
    }

    #[test]
    fn a_backup_offers_only_what_it_has_in_whole() {
        let mut shown = chain("a", &[(10, "orders")]);
        shown.layers[0].target = Some(table("orders").target());
        for (member, count) in [("m", 1), ("other", 0)] {
            let mut history = ObjectHistory::default();
            history.add(&shown, member);
            assert_eq!(history.entries("a", at(10), &BTreeSet::new()).len(), count);
        }
    }

    #[test]
    fn an_object_survives_a_form() {
        for object in [
            RestorableObject::Source,
            RestorableObject::Database("a:b".into()),
            table(" x"),
        ] {
            assert_eq!(RestorableObject::parse(&object.value()), Some(object));
        }
        assert_eq!(
            ["", "table:", "view:v"].map(RestorableObject::parse),
            [None, None, None]
        );
    }
}
