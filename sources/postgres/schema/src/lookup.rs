//! Chooses the search path for creating an object, so that its names resolve as they did at the
//! source.

use crate::expressions::{Expression, join_paths};
use crate::globals::DatabaseFacts;
use crate::pg_dump::archive::Archive;
use crate::pg_dump::entry::{Entry, EntryId, Kind};
use holdfast_postgres_server::layout::Oid;
use std::collections::{BTreeMap, BTreeSet};

/// Constructs that PostgreSQL prints without naming their operator.
const IMPLICIT_OPERATOR_SYNTAX: [&str; 5] =
    ["DISTINCT FROM", "NULLIF(", "CASE ", "USING (", "ROW("];

/// The candidate search paths for creating an object, and the data for verifying the result.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lookup {
    /// The most likely path. `None` means the session's.
    pub first: Option<String>,
    /// The fallback paths.
    pub others: Vec<String>,
    /// The dependencies that the object must have, if known.
    pub uses: Option<Uses>,
}

impl Lookup {
    /// Returns the lookup for recreating a check constraint that depended on at least `uses`.
    pub fn of_check(path: Option<&String>, uses: BTreeSet<String>) -> Self {
        Self {
            others: vec![String::new()],
            uses: Some(Uses {
                all: uses,
                may_have_more: true,
            }),
            ..Self::under(path)
        }
    }

    /// Returns a lookup that uses `path`, or else the session's search path.
    pub fn under(path: Option<&String>) -> Self {
        Self {
            first: path.cloned(),
            ..Self::default()
        }
    }
}

/// The dependencies of an object's expressions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uses {
    all: BTreeSet<String>,
    /// Whether extra dependencies are allowed. A table also has inherited ones.
    may_have_more: bool,
}

impl Uses {
    /// Returns the functions among the dependencies, with their argument types.
    pub fn functions(&self) -> impl Iterator<Item = &str> {
        self.all
            .iter()
            .filter_map(|object| object.strip_prefix("FUNCTION "))
    }

    /// Returns whether an object with the dependencies `made` matches the original.
    pub fn is_met_by(&self, made: &BTreeSet<String>) -> bool {
        self.all.is_subset(made) && (self.may_have_more || made.is_subset(&self.all))
    }
}

/// Name resolution data for a whole schema.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lookups {
    /// The search path of the application.
    application: String,
    /// The backup's record for each object. `None` for backups that predate these records.
    objects: Option<BTreeMap<EntryId, ExpressionUses>>,
    /// The search paths for running the functions of relations and types, including those of their
    /// indexes.
    running: BTreeMap<EntryId, String>,
    /// Whether an unnamed operator could resolve to one that is not built in.
    has_operators: bool,
}

/// The backup's record of an object's expressions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ExpressionUses {
    uses: BTreeSet<String>,
    schemas: BTreeSet<String>,
    /// The search path under which its functions run.
    running: String,
}

/// Returns the application's search path followed by the extension schemas, because one extension's
/// functions may need another extension.
#[must_use]
pub fn application_path(facts: &DatabaseFacts) -> String {
    let extensions: BTreeSet<&str> = facts
        .extensions
        .iter()
        .map(|extension| extension.schema.as_str())
        .collect();
    join_paths([facts.search_path.clone()], extensions)
}

impl Lookups {
    /// Builds the lookups from an archive and the backup's record of its expressions.
    #[must_use]
    pub fn of(
        archive: &Archive,
        facts: &DatabaseFacts,
        expressions: Option<&[Expression]>,
    ) -> Self {
        let has_operators =
            |entry: &Entry| entry.kind() == Kind::Extension || entry.label == "OPERATOR";
        let (objects, running) = assign_expressions(archive, expressions.unwrap_or_default());
        Self {
            application: application_path(facts),
            objects: expressions.map(|_| objects),
            running,
            has_operators: archive.entries.iter().any(has_operators),
        }
    }

    /// Gives copies of expressions the search paths of their originals. A scratch database lacks the
    /// settings of the owners.
    pub fn lend_paths(&self, copies: &mut [Expression]) {
        for copy in copies {
            let originals = self.objects.iter().flat_map(BTreeMap::values);
            let alike = originals
                .filter(|original| copy.uses.iter().all(|one| original.uses.contains(one)));
            let mut paths: BTreeSet<_> = alike.map(|original| original.running.clone()).collect();
            // The path of another owner could find other functions.
            if let (Some(path), true) = (paths.pop_first(), paths.is_empty()) {
                copy.search_path = join_paths([path, copy.search_path.clone()], []);
            }
        }
    }

    /// Returns whether any expression uses a function or operator that is not built in.
    pub(crate) fn has_functions(&self) -> bool {
        !self.running.is_empty()
    }

    /// Returns the lookup for `definition`, which is part of `entry`.
    pub(crate) fn lookup(&self, entry: &Entry, definition: &str) -> Lookup {
        let is_unnamed = IMPLICIT_OPERATOR_SYNTAX
            .iter()
            .any(|words| definition.contains(words));
        let runs = runs_functions(entry);
        let Some(known) = self
            .objects
            .as_ref()
            .and_then(|objects| objects.get(&entry.id))
        else {
            // Without user functions, a definition is read as PostgreSQL wrote it. An object that
            // is validated by queries may still run the functions of other indexes.
            let is_checked = runs && !matches!(entry.kind(), Kind::Index | Kind::Constraint);
            let uses_are_known =
                self.objects.is_some() || !(runs || self.has_operators && is_unnamed);
            let (first, other) = if is_checked || !uses_are_known {
                (Some(self.application.clone()), String::new())
            } else {
                // Definitions run in sessions without a search path. Indexes run with the
                // application's.
                (runs.then(String::new), self.application.clone())
            };
            return Lookup {
                first,
                others: vec![other],
                uses: None,
            };
        };
        let named = join_paths([], known.schemas.iter().map(String::as_str));
        let running = join_paths([known.running.clone(), self.application.clone()], []);
        let paths = match (runs, is_unnamed) {
            (true, _) => [running, named, String::new()],
            (false, true) => [named, running, String::new()],
            (false, false) => [String::new(), named, running],
        };
        let [first, others @ ..] = paths;
        Lookup {
            first: Some(first),
            others: others.into(),
            uses: Some(Uses {
                all: known.uses.clone(),
                may_have_more: entry.kind() == Kind::Table,
            }),
        }
    }

    /// Returns the search path for running an entry's functions, or `None` if it has none of its
    /// own.
    pub fn running_path(&self, entry: &Entry) -> Option<String> {
        let path = self.running.get(&entry.id)?.clone();
        Some(join_paths([path, self.application.clone()], []))
    }
}

/// Returns whether creating the object runs functions on existing rows.
pub(crate) fn runs_functions(entry: &Entry) -> bool {
    matches!(
        entry.kind(),
        Kind::Index | Kind::Constraint | Kind::ForeignKey
    ) || entry.label == "TABLE ATTACH"
}

/// Assigns each expression to its own entry, or to the table, view, type or function that contains
/// it. Also returns, for each such container, the search path under which all its functions run.
fn assign_expressions(
    archive: &Archive,
    expressions: &[Expression],
) -> (BTreeMap<EntryId, ExpressionUses>, BTreeMap<EntryId, String>) {
    let mut known: BTreeMap<EntryId, ExpressionUses> = BTreeMap::new();
    let mut running = BTreeMap::new();
    if expressions.is_empty() {
        return (known, running);
    }
    let entries = archive.entries.iter().filter(|entry| entry.oid != Oid(0));
    // A table's comment and privileges share its OIDs, and come after it.
    let mut places: BTreeMap<(Oid, Oid), &Entry> = BTreeMap::new();
    for entry in entries {
        places.entry((entry.catalog, entry.oid)).or_insert(entry);
    }
    for expression in expressions {
        let own = places.get(&(expression.catalog, expression.oid));
        let home = places.get(&(expression.home_catalog, expression.home));
        if let Some(home) = home {
            running.insert(home.id, expression.running_path());
        }
        let Some(entry) = own.or(home.filter(|home| is_part(expression, home))) else {
            continue;
        };
        let of = known.entry(entry.id).or_default();
        of.uses.extend(expression.uses.iter().cloned());
        of.schemas.extend(expression.schemas.iter().cloned());
        of.running = expression.running_path();
    }
    (known, running)
}

/// System catalog OIDs, which never change.
const PG_ATTRDEF: Oid = Oid(2604);
const PG_CONSTRAINT: Oid = Oid(2606);
const PG_REWRITE: Oid = Oid(2618);

/// Returns whether an expression without its own entry is part of the definition of its table, view
/// or type.
fn is_part(expression: &Expression, home: &Entry) -> bool {
    match expression.catalog {
        PG_ATTRDEF | PG_CONSTRAINT => true,
        PG_REWRITE => matches!(home.kind(), Kind::View | Kind::MaterializedView),
        _ => expression.oid == expression.home,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uses(all: &[&str], may_have_more: bool) -> Uses {
        Uses {
            all: all.iter().map(|&object| object.to_owned()).collect(),
            may_have_more,
        }
    }

    #[test]
    fn an_object_is_the_same_if_it_uses_the_same() {
        let made: BTreeSet<String> = ["a".to_owned(), "b".to_owned()].into();
        assert!(uses(&["a", "b"], false).is_met_by(&made));
        assert!(!uses(&["a"], false).is_met_by(&made));
        assert!(uses(&["a"], true).is_met_by(&made));
        assert!(!uses(&["a", "c"], true).is_met_by(&made));
    }
}
