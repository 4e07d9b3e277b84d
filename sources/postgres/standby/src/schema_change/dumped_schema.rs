//! The early definitions of a database on the standby's server. All such dumps print alike, whatever the
//! source's version is.

use holdfast_postgres_schema::{Archive, Entry, Kind, Plan, PlanOptions, Step};
use holdfast_postgres_server::identifier::qualified;
use std::collections::{BTreeMap, BTreeSet};

use crate::definitions::describe_entry;
use crate::source_objects::write_title;

/// The first major version in which each `NOT NULL` has a name.
const NAMES_NOT_NULL: u32 = 18;

pub(super) struct DumpedSchema {
    pub(super) objects: Vec<DumpedObject>,
    pub(super) plan: Plan,
}

/// An entry. A relation includes the entries of its defaults.
pub(super) struct DumpedObject {
    pub(super) entry: Entry,
    pub(super) title: String,
    /// What is compared.
    pub(super) text: String,
    pub(super) step: Step,
}

impl DumpedObject {
    pub(super) fn schema(&self) -> &str {
        self.entry.schema.as_deref().unwrap_or_default()
    }

    /// Returns the name of a relation or type for a statement.
    pub(super) fn quote(&self) -> String {
        qualified(self.schema(), &self.entry.name)
    }
}

/// An older source has no such names, and those of partitions cannot be changed.
fn remove_not_null_names(text: &str) -> String {
    const START: &str = "CONSTRAINT \"";
    let mut parts = text.split(START);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once("\" ") {
            Some((_, rest)) if rest.starts_with("NOT NULL") => result += rest,
            _ => result.extend([START, part]),
        }
    }
    result
}

impl DumpedSchema {
    pub(super) fn new(archive: Archive, options: &PlanOptions, source_major: u32) -> Self {
        let plan = Plan::of(&archive, options);
        let (mut defaults, others): (Vec<_>, Vec<_>) = archive
            .entries
            .into_iter()
            .partition(|entry| entry.label == "DEFAULT");
        let places: BTreeMap<_, _> = others.iter().map(|entry| entry.id).zip(0_usize..).collect();
        let describe = |entry: Entry| {
            let mut text = describe_entry(&entry);
            if entry.is_table() && source_major < NAMES_NOT_NULL {
                text = remove_not_null_names(&text);
            }
            DumpedObject {
                title: write_title(&entry),
                text,
                step: Step::of(&entry, options),
                entry,
            }
        };
        let mut objects: Vec<_> = others.into_iter().map(describe).collect();
        defaults.sort_by(|one, other| one.name.cmp(&other.name));
        for default in defaults {
            let is_owner = |object: &DumpedObject| {
                object.entry.kind() != Kind::Function && default.alters_table(&object.quote())
            };
            let mut needed = default.needs.iter().filter_map(|id| places.get(id));
            match needed.find(|place| is_owner(&objects[**place])) {
                Some(place) => {
                    objects[*place].text += &default.definition;
                    objects[*place].entry.needs.extend(default.needs);
                }
                None => objects.push(describe(default)),
            }
        }
        Self { objects, plan }
    }

    /// Returns the titles of the objects that are not the same in both.
    pub(super) fn list_differences(&self, other: &Self) -> BTreeSet<String> {
        let [own, other] = [self, other].map(|schema| {
            schema
                .objects
                .iter()
                .map(|object| (&object.title, &object.text))
                .collect::<BTreeSet<_>>()
        });
        own.symmetric_difference(&other)
            .map(|(title, _)| String::clone(title))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_not_null_loses_its_name() {
        let table = r#""a" int CONSTRAINT "t_a" NOT NULL, CONSTRAINT "c" CHECK ("b" IS NOT NULL)"#;
        assert_eq!(
            remove_not_null_names(table),
            r#""a" int NOT NULL, CONSTRAINT "c" CHECK ("b" IS NOT NULL)"#
        );
    }
}
