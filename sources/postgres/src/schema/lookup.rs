//! Under which search path an object is made, so that it means what it meant.

use super::archive::Archive;
use super::entry::{Entry, EntryId, Kind};
use crate::expressions::{Expression, join_paths};
use crate::globals::DatabaseFacts;
use crate::layout::Oid;
use std::collections::{BTreeMap, BTreeSet};

/// What PostgreSQL writes without naming the operator.
const UNNAMED: [&str; 5] = ["DISTINCT FROM", "NULLIF(", "CASE ", "USING (", "ROW("];

/// The search paths under which an object may be made, and how to see that it is the same.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lookup {
    /// The likeliest one; `None` is the session's.
    pub(crate) first: Option<String>,
    /// Those that are tried after it.
    pub(crate) others: Vec<String>,
    /// What the object must use, where that is known.
    pub(crate) uses: Option<Uses>,
}

impl Lookup {
    /// Of a check that is made again, which used these at least.
    pub(crate) fn of_check(path: Option<&String>, uses: BTreeSet<String>) -> Self {
        Self {
            others: vec![String::new()],
            uses: Some(Uses {
                all: uses,
                may_have_more: true,
            }),
            ..Self::under(path)
        }
    }

    /// Under a search path, or else the session's.
    pub(crate) fn under(path: Option<&String>) -> Self {
        Self {
            first: path.cloned(),
            ..Self::default()
        }
    }
}

/// What the expressions of an object use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Uses {
    all: BTreeSet<String>,
    /// A table also has what it inherits.
    may_have_more: bool,
}

impl Uses {
    /// The functions among these, with the types of their arguments.
    pub(crate) fn functions(&self) -> impl Iterator<Item = &str> {
        self.all
            .iter()
            .filter_map(|it| it.strip_prefix("FUNCTION "))
    }

    /// Whether an object that uses these is the same.
    pub(crate) fn is_met_by(&self, made: &BTreeSet<String>) -> bool {
        self.all.is_subset(made) && (self.may_have_more || made.is_subset(&self.all))
    }
}

/// How names are looked for in a whole schema.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lookups {
    /// The search path of the application.
    application: String,
    /// What a backup says of each object; `None` if it was made before backups did.
    objects: Option<BTreeMap<EntryId, ExpressionUses>>,
    /// The search paths under which functions of relations and types run, also those of their indexes.
    running: BTreeMap<EntryId, String>,
    /// Whether a text without an operator's name may mean one that is not PostgreSQL's own.
    has_operators: bool,
}

/// What a backup says of the expressions of an object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ExpressionUses {
    uses: BTreeSet<String>,
    schemas: BTreeSet<String>,
    /// The search path under which its functions run.
    running: String,
}

/// The search path of a session of the application, and after it the schemas of extensions: functions of one may need another.
#[must_use]
pub(crate) fn application_path(facts: &DatabaseFacts) -> String {
    let extensions: BTreeSet<&str> = facts
        .extensions
        .iter()
        .map(|it| it.schema.as_str())
        .collect();
    join_paths([facts.search_path.clone()], extensions)
}

impl Lookups {
    /// Of a schema, with what the backup says of its expressions.
    #[must_use]
    pub fn of(
        archive: &Archive,
        facts: &DatabaseFacts,
        expressions: Option<&[Expression]>,
    ) -> Self {
        let has_operators =
            |entry: &Entry| entry.kind() == Kind::Extension || entry.label == "OPERATOR";
        let (objects, running) = known(archive, expressions.unwrap_or_default());
        Self {
            application: application_path(facts),
            objects: expressions.map(|_| objects),
            running,
            has_operators: archive.entries.iter().any(has_operators),
        }
    }

    /// Whether expressions use functions or operators other than PostgreSQL's own.
    pub(super) fn has_functions(&self) -> bool {
        !self.running.is_empty()
    }

    /// How the names of an entry are found, of which `definition` is a part.
    pub(super) fn lookup(&self, entry: &Entry, definition: &str) -> Lookup {
        let is_unnamed = UNNAMED.iter().any(|words| definition.contains(words));
        let runs = runs_functions(entry);
        let Some(known) = self.objects.as_ref().and_then(|it| it.get(&entry.id)) else {
            // Without functions of the user's a definition is read as PostgreSQL wrote it. What is checked by queries may meet those of other indexes.
            let is_checked = runs && !matches!(entry.kind(), Kind::Index | Kind::Constraint);
            let is_told = self.objects.is_some() || !(runs || self.has_operators && is_unnamed);
            let (first, other) = match is_checked || !is_told {
                true => (Some(self.application.clone()), String::new()),
                // Definitions are made in sessions without a search path, and indexes in those of the application.
                false => (runs.then(String::new), self.application.clone()),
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

    /// The search path under which the functions of an entry run; `None` for one that has none of its own.
    pub(super) fn running_path(&self, entry: &Entry) -> Option<String> {
        let path = self.running.get(&entry.id)?.clone();
        Some(join_paths([path, self.application.clone()], []))
    }
}

/// Whether making an object runs functions on rows that are there.
fn runs_functions(entry: &Entry) -> bool {
    matches!(
        entry.kind(),
        Kind::Index | Kind::Constraint | Kind::ForeignKey
    ) || entry.label == "TABLE ATTACH"
}

/// Finds the entries that expressions are in: their own, or that of the table, view, type or function that they are a part of. And for each such table, view,
/// type or function, the search path under which all of its functions run.
fn known(
    archive: &Archive,
    expressions: &[Expression],
) -> (BTreeMap<EntryId, ExpressionUses>, BTreeMap<EntryId, String>) {
    let (mut known, mut running) = (BTreeMap::<EntryId, ExpressionUses>::new(), BTreeMap::new());
    if expressions.is_empty() {
        return (known, running);
    }
    let entries = archive.entries.iter().filter(|entry| entry.oid != Oid(0));
    // A table's comment and rights have its numbers too, and come after it.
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

/// Catalogs by their object ids, which never change.
const PG_ATTRDEF: Oid = Oid(2604);
const PG_CONSTRAINT: Oid = Oid(2606);
const PG_REWRITE: Oid = Oid(2618);

/// Whether an expression without an entry of its own is in the text of its table, view or type.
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
            all: all.iter().map(|&it| it.to_owned()).collect(),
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
