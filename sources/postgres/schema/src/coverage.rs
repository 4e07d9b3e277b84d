//! Determines which relations of a database a backup covers.
//!
//! A partitioned table has no rows of its own. It includes its partitions at all levels, whatever
//! their names and schemas. With inheritance, both parent and child have their own rows, and a
//! child is only included if it is named itself.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, TableName, Target, TargetIndex};
use std::collections::{BTreeMap, BTreeSet};

use crate::system_catalog::RelationFacts;

/// Returns the relations of a database that `target` covers. Each item of `relations` has an OID, a
/// name (`schema.table`) and, for a partition, its parent. The OIDs in `by_number` are covered
/// regardless of their names.
pub fn covered(
    target: &Target,
    database: &str,
    by_number: &BTreeSet<Oid>,
    relations: impl Iterator<Item = (Oid, String, Option<Oid>)>,
) -> BTreeSet<Oid> {
    let target = TargetIndex::of(target);
    let mut covered = BTreeSet::new();
    let mut partitions = BTreeMap::new();
    for (oid, table, partition_of) in relations {
        let name = TableName {
            database: database.to_owned(),
            table,
        };
        if by_number.contains(&oid) || target.covers(&name) {
            covered.insert(oid);
        } else if let Some(parent) = partition_of {
            partitions.insert(oid, parent);
        }
    }
    let parent_of = |oid: &Oid| partitions.get(oid).copied();
    let is_only_a_partition = |partition: &&Oid| {
        let mut parents = std::iter::successors(parent_of(partition), parent_of);
        parents.any(|parent| covered.contains(&parent))
    };
    let along: Vec<Oid> = partitions
        .keys()
        .filter(is_only_a_partition)
        .copied()
        .collect();
    covered.extend(along);
    covered
}

/// Like `covered`, for relations read from the catalogs.
pub fn covered_relations(
    target: &Target,
    database: &str,
    by_number: &BTreeSet<Oid>,
    relations: &[RelationFacts],
) -> BTreeSet<Oid> {
    let relations = relations.iter().map(|relation| {
        let layout = &relation.layout;
        (layout.oid, layout.display_name(), relation.partition_of)
    });
    covered(target, database, by_number, relations)
}

/// Extends a target with the current names of its tables' partitions.
///
/// # Errors
/// The query fails.
pub async fn with_partitions(
    session: &Session,
    target: &Target,
    database: &str,
) -> Result<Target, Fault> {
    const PARTITIONS: &str = include_str!("coverage/partitions.sql");
    let Target::Tables(names) = target else {
        return Ok(target.clone());
    };
    let rows = session.query(PARTITIONS, &[]).await?;
    let relations = rows.iter().map(|row| {
        let partition_of: Option<u32> = row.get("partition_of");
        (Oid(row.get("oid")), row.get("name"), partition_of.map(Oid))
    });
    let covered = covered(target, database, &BTreeSet::new(), relations);
    let along = rows
        .iter()
        .filter(|row| covered.contains(&Oid(row.get("oid"))));
    let along = along.map(|row| TableName {
        database: database.to_owned(),
        table: row.get("name"),
    });
    Ok(Target::Tables(names.iter().cloned().chain(along).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_come_with_their_table_on_all_levels() {
        let relations = [
            (1, "public.parent", None),
            (2, "parts.half", Some(1)),
            (3, "parts.leaf", Some(2)),
            (4, "public.other", None),
            (5, "public.others_leaf", Some(4)),
            (6, "public.renamed", None),
        ];
        let covers = |names: &[&str]| -> Vec<u32> {
            let names = names.iter().map(|name| name.parse().expect("a table"));
            let target = Target::Tables(names.collect());
            let relations = relations.iter().map(|(oid, name, partition_of)| {
                (Oid(*oid), (*name).to_owned(), partition_of.map(Oid))
            });
            let covered = covered(&target, "db", &BTreeSet::from([Oid(6)]), relations);
            covered.into_iter().map(|oid| oid.0).collect()
        };
        assert_eq!(covers(&["db.public.parent"]), [1, 2, 3, 6]);
        assert_eq!(covers(&["db.parts.half"]), [2, 3, 6]);
        assert_eq!(covers(&["db.parts.leaf"]), [3, 6]);
        assert_eq!(covers(&["db.public.*"]), [1, 2, 3, 4, 5, 6]);
        assert_eq!(covers(&["other.public.parent"]), [6]);
    }
}
