//! Checks the dependencies between crates. The table defines the architecture. A new edge is a
//! design decision, and must be added here and in `docs/internals/ARCHITECTURE.md`.

use super::Finding;
use crate::Result;
use crate::tree::Tree;
use cargo_metadata::DependencyKind;
use std::collections::{BTreeMap, BTreeSet};

/// The allowed direct dependencies of each crate, outside tests. `*` allows everything, and nothing
/// may depend on such a crate.
const ALLOWED_DEPENDENCIES: [(&str, &[&str]); 31] = [
    ("types", &[]),
    ("ledger", &["types"]),
    ("format", &["types"]),
    ("env", &["types"]),
    ("source", &["types"]),
    ("node", &["env", "types"]),
    ("proto", &["env", "types"]),
    ("http", &["env", "types"]),
    ("collection", &["env", "format", "http", "types"]),
    ("keys", &["env", "format", "http", "types"]),
    ("mvcc", &["env", "proto", "source", "types"]),
    ("postgres-local", &["env", "postgres", "source", "types"]),
    ("test-ports", &[]),
    ("postgres-testing", &["test-ports"]),
    ("test-application", &["postgres-testing"]),
    ("env-testing", &["env"]),
    ("source-testing", &["source", "types"]),
    (
        "store-testing",
        &["collection", "format", "test-ports", "types"],
    ),
    ("keys-testing", &["test-ports"]),
    ("raft", &["env", "ledger", "proto", "types"]),
    ("client", &["env", "proto", "types"]),
    (
        "worker",
        &[
            "collection",
            "env",
            "format",
            "node",
            "proto",
            "source",
            "types",
        ],
    ),
    (
        "coordinator",
        &[
            "client",
            "collection",
            "env",
            "format",
            "keys",
            "ledger",
            "node",
            "notify",
            "proto",
            "raft",
            "types",
        ],
    ),
    (
        "cli",
        &[
            "client",
            "collection",
            "console",
            "coordinator",
            "env",
            "format",
            "metrics",
            "mvcc",
            "node",
            "notify",
            "postgres",
            "postgres-local",
            "proto",
            "source",
            "sql",
            "types",
            "worker",
        ],
    ),
    ("sim", &["*"]),
    ("tests", &["*"]),
    // It tests a program from the outside, which may be of another release.
    ("hunt", &["postgres-testing", "test-ports", "types"]),
    ("sql", &["client", "env", "node", "proto", "types"]),
    ("metrics", &["client", "env", "types"]),
    ("console", &["client", "env", "types"]),
    ("notify", &["env", "http", "types"]),
];

/// The parts of the PostgreSQL source, and last the crate that joins them. Each may depend on those
/// before it, and on [`BELOW_POSTGRES`].
const POSTGRES: [&str; 14] = [
    "postgres-server",
    "postgres-schema",
    "postgres-log",
    "postgres-layer",
    "postgres-state",
    "postgres-mask",
    "postgres-customer",
    "postgres-restore",
    "postgres-standby",
    "postgres-history",
    "postgres-undo",
    "postgres-export",
    "postgres-backup",
    "postgres",
];
const BELOW_POSTGRES: [&str; 3] = ["env", "source", "types"];

/// Dependencies that are forbidden even indirectly.
const FORBIDDEN_DEPENDENCIES: [(&str, &[&str]); 8] = [
    ("worker", &["ledger", "raft", "coordinator"]),
    // Workers get the data key from their lease, and never contact a key management service.
    ("worker", &["keys"]),
    ("sql", &["coordinator", "raft", "ledger"]),
    ("metrics", &["coordinator", "raft", "ledger"]),
    ("console", &["coordinator", "raft", "ledger"]),
    ("client", &["coordinator", "raft", "ledger"]),
    ("coordinator", &["worker", "mvcc", "postgres-server"]),
    ("collection", &["ledger", "raft", "proto"]),
];

/// External crates that the pure crates must not depend on, even indirectly.
const IMPURE: [&str; 9] = [
    "tokio",
    "actix",
    "openraft",
    "tonic",
    "object_store",
    "rand",
    "chrono",
    "mio",
    "async-std",
];
const PURE: [&str; 3] = ["types", "ledger", "format"];

type Edges = BTreeMap<String, BTreeSet<String>>;

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    let mut findings = check_edges(&own_edges(tree));
    findings.extend(check_purity(&resolved_edges(tree)));
    Ok(findings)
}

/// Returns the workspace's normal and build dependencies on its own crates, by short name.
fn own_edges(tree: &Tree) -> Edges {
    let mut edges = Edges::new();
    for package in tree.metadata.workspace_packages() {
        let Some(name) = package.name.strip_prefix("holdfast-") else {
            continue;
        };
        let targets = edges.entry(name.to_owned()).or_default();
        for dependency in &package.dependencies {
            if dependency.kind != DependencyKind::Development
                && let Some(target) = dependency.name.strip_prefix("holdfast-")
            {
                targets.insert(target.to_owned());
            }
        }
    }
    edges
}

/// Returns all resolved normal dependencies, by package name.
fn resolved_edges(tree: &Tree) -> Edges {
    let names: BTreeMap<_, _> = tree
        .metadata
        .packages
        .iter()
        .map(|package| (&package.id, package.name.to_string()))
        .collect();
    let mut edges = Edges::new();
    for node in tree
        .metadata
        .resolve
        .iter()
        .flat_map(|resolve| &resolve.nodes)
    {
        let Some(name) = names.get(&node.id) else {
            continue;
        };
        let targets = edges.entry(name.clone()).or_default();
        for dependency in &node.deps {
            let normal = dependency
                .dep_kinds
                .iter()
                .any(|kind| kind.kind == DependencyKind::Normal);
            if normal && let Some(target) = names.get(&dependency.pkg) {
                targets.insert(target.clone());
            }
        }
    }
    edges
}

fn check_edges(edges: &Edges) -> Vec<Finding> {
    let mut may = BTreeMap::from(ALLOWED_DEPENDENCIES.map(|(name, on)| (name, on.to_vec())));
    for (place, part) in POSTGRES.into_iter().enumerate() {
        may.insert(part, [&BELOW_POSTGRES, &POSTGRES[..place]].concat());
    }
    let mut findings = Vec::new();
    for (from, targets) in edges {
        let Some(allowed) = may.get(from.as_str()) else {
            findings.push(Finding::file(
                from,
                "is not in the table of crates (tools/xtask/src/tidy/crates.rs)",
            ));
            continue;
        };
        for target in targets {
            if !allowed.contains(&"*") && !allowed.contains(&target.as_str()) {
                findings.push(Finding::file(from, format!("may not depend on {target}")));
            }
            if may.get(target.as_str()).is_some_and(|of| of.contains(&"*")) {
                findings.push(Finding::file(
                    from,
                    format!("nothing may depend on {target}"),
                ));
            }
        }
    }
    for (from, targets) in FORBIDDEN_DEPENDENCIES {
        let reached = closure(edges, from);
        for target in targets.iter().filter(|target| reached.contains(**target)) {
            findings.push(Finding::file(
                from,
                format!("must not depend on {target}, even indirectly"),
            ));
        }
    }
    findings
}

fn check_purity(edges: &Edges) -> Vec<Finding> {
    let mut findings = Vec::new();
    for pure in PURE {
        let reached = closure(edges, &format!("holdfast-{pure}"));
        for bad in IMPURE.iter().filter(|bad| reached.contains(**bad)) {
            findings.push(Finding::file(
                pure,
                format!("must be pure, but depends on {bad}"),
            ));
        }
    }
    findings
}

fn closure(edges: &Edges, from: &str) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    let mut next = vec![from.to_owned()];
    while let Some(name) = next.pop() {
        for target in edges.get(&name).into_iter().flatten() {
            if reached.insert(target.clone()) {
                next.push(target.clone());
            }
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edges(list: &[(&str, &[&str])]) -> Edges {
        list.iter()
            .map(|(from, to)| {
                (
                    (*from).to_owned(),
                    to.iter().map(|t| (*t).to_owned()).collect(),
                )
            })
            .collect()
    }

    #[test]
    fn edges_outside_the_table_are_found() {
        assert!(check_edges(&edges(&[("worker", &["proto"]), ("proto", &["types"])])).is_empty());
        let found = check_edges(&edges(&[
            ("ledger", &["env"]),
            ("novel", &[]),
            ("env", &["sim"]),
        ]));
        let text: Vec<_> = found.iter().map(ToString::to_string).collect();
        assert!(
            text.contains(&"ledger: may not depend on env".to_owned()),
            "{text:?}"
        );
        assert!(
            text.iter()
                .any(|line| line.starts_with("novel: is not in the table"))
        );
        assert!(text.contains(&"env: nothing may depend on sim".to_owned()));
    }

    #[test]
    fn forbidden_edges_are_found_however_long() {
        let found = check_edges(&edges(&[("worker", &["proto"]), ("proto", &["ledger"])]));
        assert!(
            found
                .iter()
                .any(|finding| finding.message == "must not depend on ledger, even indirectly")
        );
    }

    #[test]
    fn impurity_is_found_through_others() {
        let found = check_purity(&edges(&[
            ("holdfast-ledger", &["harmless"]),
            ("harmless", &["tokio"]),
        ]));
        assert_eq!(found.len(), 1);
    }
}
