//! The objects that a chain backs up, and whether another chain backs them up too.
//!
//! Chains of one lineage have the same target. They differ by their members, their exclusions, and
//! the objects that their jobs could not read. A table that was dropped is no difference.

use holdfast_collection::{CollectionStore, LayerScope, ScopeItem, is_damage};
use holdfast_format::{Chain, Manifest};
use holdfast_node::ClusterKey;
use holdfast_types::{
    BackupOptions, DatabaseSummary, Digest, Fault, LayerPath, MemberName, TableName, printable,
};
use std::collections::BTreeSet;

/// Returns the scope of a layer that a job with these options wrote.
pub(crate) fn describe_scope(
    key: &ClusterKey,
    manifest: &Manifest,
    options: &BackupOptions,
) -> LayerScope {
    // The salt is the same for a whole lineage, and no encrypted chain shows it.
    let salt = if manifest.source.is_of_server() {
        manifest.source.to_string()
    } else {
        key.tag()
    };
    let item = |text: String| ScopeItem {
        id: Digest::of(format!("{salt} {text}").as_bytes()),
        text: printable(&text),
    };
    let mut scope = LayerScope {
        target: item(manifest.target.normal()).id,
        ..LayerScope::default()
    };
    for member in &manifest.members {
        scope.members.push(item(format!("member {}", member.name)));
        let missing = manifest.missing_on(member).into_iter();
        let names = missing.map(|(name, _)| describe_object(&name, &member.name));
        scope.unreadable.extend(names.map(item));
        for database in member.databases() {
            let summary = DatabaseSummary::of_definition(&database.definition);
            let place = describe_object(&database.name, &member.name);
            let kinds = summary.into_iter().flat_map(|summary| summary.lacks);
            scope
                .unreadable
                .extend(kinds.map(|kind| item(format!("some {kind} of {place}"))));
        }
    }
    for (kind, patterns) in [
        ("databases", &options.exclude.databases),
        ("schemas", &options.exclude.schemas),
        ("tables", &options.exclude.tables),
        ("rows of the tables", &options.exclude.table_data),
    ] {
        let texts = patterns
            .iter()
            .map(|pattern| format!("the {kind} that match {pattern}"));
        scope.exclusions.extend(texts.map(item));
    }
    if !options.globals {
        let globals = "the roles and tablespaces".to_owned();
        scope.exclusions.push(item(globals));
    }
    scope
}

fn describe_object(name: &TableName, member: &MemberName) -> String {
    printable(&format!("{name} on member {member}"))
}

/// The objects that a chain backs up.
#[derive(Debug, Default)]
pub(super) struct ChainContents {
    members: Vec<ScopeItem>,
    /// `None` if they were not recorded.
    exclusions: Option<Vec<ScopeItem>>,
    /// The unreadable objects of each layer that has the whole target.
    unreadable: Vec<Vec<ScopeItem>>,
    /// `None` if the manifests cannot be read.
    names: Option<ObjectNames>,
}

/// The descriptions of a chain's databases and tables.
#[derive(Debug, Default)]
struct ObjectNames {
    in_any_layer: BTreeSet<String>,
    at_end: BTreeSet<String>,
}

impl ObjectNames {
    fn of(chain: &Chain) -> Self {
        let mut names = Self::default();
        for layer in chain.layers() {
            names.at_end.clear();
            for member in &layer.manifest.members {
                let relations = member.relations.iter().map(|held| &held.relation);
                let present = relations.filter(|relation| relation.dropped_at.is_none());
                names
                    .at_end
                    .extend(present.map(|relation| describe_object(&relation.name, &member.name)));
            }
            names.in_any_layer.extend(names.at_end.iter().cloned());
        }
        names
    }
}

impl ChainContents {
    /// Reads a chain's manifests if `store` can, and otherwise the scopes of its layers.
    pub(super) async fn read(
        key: &ClusterKey,
        store: &CollectionStore,
        full: &str,
    ) -> Result<Self, Fault> {
        let recorded = store.read_scope(&LayerPath::full(full)).await?;
        let chain = unless_damaged(store.load_chain_if_readable(full).await)?;
        let mut scopes = Vec::new();
        if let Some(chain) = &chain {
            let options = BackupOptions::default();
            let manifests = chain.layers().map(|layer| &layer.manifest);
            scopes.extend(manifests.map(|manifest| describe_scope(key, manifest, &options)));
        } else if let Some(recorded) = &recorded {
            scopes.push(recorded.clone());
            for path in unless_damaged(store.list_layers(full).await)?
                .iter()
                .skip(1)
            {
                scopes.extend(store.read_scope(path).await?);
            }
        }
        let first = scopes.first().cloned().unwrap_or_default();
        scopes.retain(|scope| scope.target == first.target);
        Ok(Self {
            members: first.members,
            exclusions: recorded.map(|scope| scope.exclusions),
            unreadable: scopes.into_iter().map(|scope| scope.unreadable).collect(),
            names: chain.as_ref().map(ObjectNames::of),
        })
    }

    /// Describes something that `older` backs up and this chain does not.
    pub(super) fn find_gap(&self, older: &Self) -> Option<String> {
        let mut members = older.members.iter();
        let member = members.find(|member| !member.is_among(&self.members));
        self.find_excluded(older)
            .or_else(|| member.map(|member| describe(member, "a member that newer chains lack")))
            .or_else(|| self.find_unreadable(older))
    }

    fn find_excluded(&self, older: &Self) -> Option<String> {
        let unnamed = "objects that newer chains exclude";
        match (&self.exclusions, &older.exclusions) {
            (Some(own), Some(others)) => {
                let added = own.iter().find(|exclusion| !exclusion.is_among(others));
                added.map(|exclusion| describe(exclusion, unnamed))
            }
            (Some(own), None) if own.is_empty() => None,
            // Without the exclusions, an absent table may have been dropped or excluded.
            (own, others) => match (&self.names, &older.names) {
                (Some(own), Some(others)) => {
                    others.at_end.difference(&own.in_any_layer).next().cloned()
                }
                _ if own.is_none() && others.is_none() => None,
                _ => Some("objects that newer chains may exclude; a key would tell".to_owned()),
            },
        }
    }

    fn find_unreadable(&self, older: &Self) -> Option<String> {
        let mut gap = None;
        for unreadable in &self.unreadable {
            // One layer without a gap is enough.
            gap = Some(unreadable.iter().find(|object| older.may_have(object))?);
        }
        gap.map(|object| describe(object, "objects that newer backups could not read"))
    }

    /// Whether some layer could read an object, if it existed. It may have had another name.
    fn may_have(&self, object: &ScopeItem) -> bool {
        let mut layers = self.unreadable.iter();
        self.unreadable.is_empty() || layers.any(|unreadable| !object.is_among(unreadable))
    }
}

fn describe(item: &ScopeItem, unnamed: &str) -> String {
    let text = if item.text.is_empty() {
        unnamed
    } else {
        &item.text
    };
    printable(text)
}

fn unless_damaged<T: Default>(read: Result<T, Fault>) -> Result<T, Fault> {
    match read {
        Err(fault) if is_damage(&fault) => Ok(T::default()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items(names: &[&str]) -> Vec<ScopeItem> {
        let item = |name: &&str| ScopeItem {
            id: Digest::of(name.as_bytes()),
            text: (*name).to_owned(),
        };
        names.iter().map(item).collect()
    }

    /// Returns a chain with these unreadable objects in each layer, and no exclusions.
    fn chain(layers: &[&[&str]]) -> ChainContents {
        ChainContents {
            members: items(&["member a"]),
            exclusions: Some(Vec::new()),
            unreadable: layers.iter().map(|names| items(names)).collect(),
            names: None,
        }
    }

    fn with_tables(tables: &[&str], chain: ChainContents) -> ChainContents {
        let tables: BTreeSet<String> = tables.iter().map(|table| (*table).to_owned()).collect();
        let names = ObjectNames {
            in_any_layer: tables.clone(),
            at_end: tables,
        };
        ChainContents {
            names: Some(names),
            ..chain
        }
    }

    #[test]
    fn an_unreadable_table_is_a_gap_unless_the_older_chain_lacks_it_too() {
        let newer = chain(&[&["t"], &["t", "u"]]);
        assert_eq!(newer.find_gap(&chain(&[&[]])), Some("t".to_owned()));
        assert_eq!(newer.find_gap(&chain(&[&["t"], &[]])), Some("t".to_owned()));
        assert_eq!(newer.find_gap(&chain(&[&["t"]])), None);
        let renamed = with_tables(&["old"], chain(&[&[]]));
        assert_eq!(newer.find_gap(&renamed), Some("t".to_owned()));
        assert_eq!(chain(&[&["t"], &[]]).find_gap(&chain(&[&[]])), None);
    }

    #[test]
    fn a_member_that_has_left_is_a_gap() {
        let older = ChainContents {
            members: items(&["member a", "member b"]),
            ..chain(&[&[]])
        };
        assert_eq!(chain(&[&[]]).find_gap(&older), Some("member b".to_owned()));
        assert_eq!(older.find_gap(&chain(&[&[]])), None);
    }

    #[test]
    fn an_absent_table_was_dropped_only_if_the_exclusions_are_known() {
        let older = with_tables(&["t", "u"], chain(&[&[]]));
        let mut newer = with_tables(&["u"], chain(&[&[]]));
        assert_eq!(newer.find_gap(&older), None);
        newer.exclusions = None;
        assert_eq!(newer.find_gap(&older), Some("t".to_owned()));
    }
}
