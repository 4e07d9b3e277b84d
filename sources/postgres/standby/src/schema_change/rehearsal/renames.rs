//! Gives kept objects their new names and schemas. They go through temporary names, so that they can swap.

use holdfast_postgres_schema::Kind;
use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::text_row::TextRow;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::{Phase, Rehearsal, RehearsalError, Subject, index_owners, read_catalog};
use crate::schema_change::guess::{KeptObject, PairId};

/// From version 18, selects the name of each `NOT NULL`.
const NOT_NULLS: &str = include_str!("not_nulls.sql");

fn name_aside(id: PairId) -> String {
    format!("holdfast_aside_{id}")
}

/// The statements for the objects within schemas.
#[derive(Default)]
struct Renames<'a> {
    aside: Vec<(Subject<'a>, String)>,
    /// These follow the renames of the schemas.
    moves: Vec<(Subject<'a>, String)>,
    back: Vec<(Subject<'a>, String)>,
}

impl<'a> Rehearsal<'a> {
    /// Also creates and drops schemas.
    pub(super) async fn rename_objects(&mut self) -> Result<(), RehearsalError> {
        let dropped: Vec<_> = self
            .guess
            .list_dropped()
            .filter(|(_, object)| object.entry.kind() == Kind::Schema)
            .collect();
        let renamed: Vec<_> = self
            .guess
            .list_kept()
            .filter(|kept| kept.kind() == Kind::Schema && kept.has_changed())
            .collect();
        let mut schemas: BTreeMap<_, _> = dropped
            .iter()
            .map(|(id, schema)| (schema.entry.name.as_str(), name_aside(*id)))
            .collect();
        schemas.extend(
            renamed
                .iter()
                .map(|kept| (kept.old.entry.name.as_str(), kept.new.entry.name.clone())),
        );
        let renames = self.list_renames(&schemas);

        for (subject, sql) in renames.aside {
            self.queue(subject, sql);
        }
        self.run_all().await?;
        for subject @ (id, schema) in dropped
            .iter()
            .copied()
            .chain(renamed.iter().map(|kept| (kept.id, kept.old)))
        {
            self.queue(
                subject,
                format!(
                    "ALTER SCHEMA {} RENAME TO {}",
                    quote(&schema.entry.name),
                    name_aside(id)
                ),
            );
        }
        for KeptObject { id, new, .. } in renamed {
            self.queue(
                (id, new),
                format!(
                    "ALTER SCHEMA {} RENAME TO {}",
                    name_aside(id),
                    quote(&new.entry.name)
                ),
            );
        }
        self.create(Phase::Schemas).await?;
        for (subject, sql) in renames.moves.into_iter().chain(renames.back) {
            self.queue(subject, sql);
        }
        for subject in dropped {
            self.queue(subject, format!("DROP SCHEMA {}", name_aside(subject.0)));
        }
        self.run_all().await
    }

    /// `schemas` has the names that schemas will have by the time of the moves.
    fn list_renames(&self, schemas: &BTreeMap<&str, String>) -> Renames<'a> {
        let mut renames = Renames::default();
        for kept @ KeptObject { id, old, new, .. } in self.guess.list_kept() {
            let subject = (id, new);
            if kept.kind() == Kind::Extension
                && kept.has_changed()
                && let Some(schema) = new.entry.find_extension_schema()
                && !schemas
                    .values()
                    .any(|name| schema.starts_with(&quote(name)))
            {
                renames.moves.push((
                    subject,
                    format!(
                        "ALTER EXTENSION {} SET SCHEMA {schema}",
                        quote(&new.entry.name)
                    ),
                ));
            }
            let Some((keyword, from, to)) = self.find_names(kept) else {
                continue;
            };
            let home = schemas
                .get(old.schema())
                .map_or(old.schema(), String::as_str);
            if (home, from) == (new.schema(), to) {
                continue;
            }
            let aside = name_aside(id);
            let alter = |schema, name| format!("ALTER {keyword} {}", qualified(schema, name));
            renames.aside.push((
                subject,
                format!("{} RENAME TO {aside}", alter(old.schema(), from)),
            ));
            // An index moves with its table.
            if home != new.schema() && keyword != "INDEX" {
                renames.moves.push((
                    subject,
                    format!("{} SET SCHEMA {}", alter(home, &aside), quote(new.schema())),
                ));
            }
            renames.back.push((
                subject,
                format!("{} RENAME TO {}", alter(new.schema(), &aside), quote(to)),
            ));
        }
        renames
    }

    /// Returns the keyword, the old name and the new name of an object that can be renamed.
    fn find_names(&self, kept: KeptObject<'a>) -> Option<(&'a str, &'a str, &'a str)> {
        let old = &kept.old.entry;
        let new = &kept.new.entry;
        match new.label.as_str() {
            keyword @ ("COLLATION" | "DOMAIN" | "INDEX" | "TABLE" | "TYPE") => {
                Some((keyword, &old.name, &new.name))
            }
            "CONSTRAINT" => {
                let table = self.guess.find_table(kept.id)?;
                Some((
                    "INDEX",
                    old.own_name(&table.old.entry.name),
                    new.own_name(&table.new.entry.name),
                ))
            }
            _ => None,
        }
    }

    /// The comparison decides whether a name that cannot be changed matters.
    pub(super) async fn rename_not_nulls(&mut self) -> Result<(), Fault> {
        let read = |row: &TextRow| {
            (
                (
                    QualifiedName::new(&row.text("schema"), &row.text("table_name")),
                    row.text("column_name"),
                ),
                row.text("name"),
            )
        };
        let wanted = read_catalog(self.model, NOT_NULLS).await?;
        let present = read_catalog(self.twin, NOT_NULLS).await?;
        let wanted: BTreeMap<_, _> = wanted.iter().map(read).collect();
        let owners = index_owners(self.guess.list_new());
        let others = std::mem::take(&mut self.waiting);
        for (column, from) in present.iter().map(read) {
            if let Some((owner, to)) = owners
                .get(&column.0)
                .zip(wanted.get(&column))
                .filter(|(_, to)| **to != from)
            {
                self.queue(
                    *owner,
                    format!(
                        "ALTER TABLE {} RENAME CONSTRAINT {} TO {}",
                        owner.1.quote(),
                        quote(&from),
                        quote(to)
                    ),
                );
            }
        }
        self.run_waiting().await?;
        self.waiting = others;
        Ok(())
    }
}
