//! Judges the places in a column's JSON as if each were a column, and finds the objects whose keys are data.

use holdfast_postgres_server::qualified_name::QualifiedName;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::mem::discriminant;

use super::sampled_values::{Treatment, ValueSite, choose_keeping, list_texts};
use super::{Guesser, names};
use crate::rules::Rule;
use crate::samples::SampledValue;
use crate::tables::MaskedColumn;
use crate::values::{ANY_KEY, JsonMask, is_data};

/// An object with so many keys, most of which no other row has, is a map.
const MIN_MAP_KEYS: usize = 20;

/// A column's documents may have any number of places. A person can read so many.
const MAX_KEPT_PATHS: usize = 100;
const MAX_STEPS: usize = 6;

/// The places of one column, each by its keys.
#[derive(Default)]
struct JsonPlaces<'a> {
    maps: Vec<Vec<&'a str>>,
    /// Those with `true` or `false` that are named like personal data.
    private_flags: Vec<Vec<&'a str>>,
    /// Each has its strings and numbers.
    leaves: Vec<(Vec<&'a str>, Vec<SampledValue<'a>>)>,
}

impl Guesser<'_> {
    /// Returns the mask of a scrambled column, without the paths of the file.
    pub(crate) fn make_json_mask(&self, table: &QualifiedName, column: &MaskedColumn) -> JsonMask {
        let mut mask = JsonMask::default();
        let documents = self.parse_documents(table, column);
        let places = self.find_places(&documents);
        for path in places.maps {
            mask.add_path(path).is_map = true;
        }
        for path in places.private_flags {
            mask.add_path(path).rule = Some(Rule::Set(false.to_string()));
        }
        if self.rules.find(table, &column.name).is_none() {
            for (path, rule, _) in self.list_kept_paths(table, column) {
                mask.add_path(path.split('.')).rule = Some(rule);
            }
        }
        mask
    }

    /// Lists the paths whose values are structure, each with its rule and its reason.
    pub(crate) fn list_kept_paths(
        &self,
        table: &QualifiedName,
        column: &MaskedColumn,
    ) -> Vec<(String, Rule, &'static str)> {
        if names::is_private(&column.name) {
            return Vec::new();
        }
        let documents = self.parse_documents(table, column);
        let judge = |(path, values): (Vec<&str>, Vec<SampledValue<'_>>)| {
            let place = ValueSite {
                table: &table.name,
                name: path
                    .iter()
                    .rfind(|step| **step != ANY_KEY)
                    .copied()
                    .unwrap_or(&column.name),
                column: None,
                is_in_catalog: false,
            };
            let can_be_named = !path.is_empty()
                && !path.iter().any(|step| {
                    step.contains(['.', ' ']) || is_data(step) || names::is_private(step)
                });
            match self.judge_values(&place, &values) {
                Treatment::Keep(reason) if can_be_named => {
                    Some((path.join("."), choose_keeping(&values), reason))
                }
                _ => None,
            }
        };
        let leaves = self.find_places(&documents).leaves.into_iter();
        leaves.filter_map(judge).take(MAX_KEPT_PATHS).collect()
    }

    fn parse_documents(&self, table: &QualifiedName, column: &MaskedColumn) -> Vec<Value> {
        let values = self.samples.list_values(table, column);
        let texts = list_texts(&values).filter(|text| text.starts_with(['{', '[']));
        texts
            .filter_map(|text| serde_json::from_str(text).ok())
            .collect()
    }

    fn find_places<'v>(&self, documents: &'v [Value]) -> JsonPlaces<'v> {
        let mut places = JsonPlaces::default();
        let mut pending = vec![(Vec::new(), documents.iter().collect::<Vec<_>>())];
        while let Some((path, mut values)) = pending.pop() {
            let mut objects = Vec::new();
            let mut leaves = Vec::new();
            if values.iter().any(|value| value.is_boolean())
                && path.last().copied().is_some_and(names::is_sensitive)
            {
                places.private_flags.push(path);
                continue;
            }
            while let Some(value) = values.pop() {
                match value {
                    Value::Array(items) => values.extend(items),
                    Value::Object(object) => objects.push(object),
                    Value::String(text) if !text.is_empty() => {
                        leaves.push(SampledValue::Text(text.into()))
                    }
                    Value::Number(number) => {
                        let fraction =
                            || SampledValue::Fraction(number.to_string().into_bytes().into());
                        leaves.push(number.as_i64().map_or_else(fraction, SampledValue::Integer));
                    }
                    _ => {}
                }
            }
            // A rule would also keep the objects here, and what is not judged with the texts.
            let is_uniform = leaves.windows(2).all(|pair| {
                matches!(pair[0], SampledValue::Text(_)) == matches!(pair[1], SampledValue::Text(_))
            });
            if objects.is_empty() && !leaves.is_empty() && is_uniform {
                places.leaves.push((path.clone(), leaves));
            }
            let mut members = group_members(&objects);
            if self.is_map(&members, objects.len()) {
                places.maps.push(path.clone());
                members = BTreeMap::from([(ANY_KEY, members.into_values().flatten().collect())]);
            }
            for (key, values) in members.into_iter().rev() {
                if path.len() < MAX_STEPS {
                    pending.push(([&path[..], &[key]].concat(), values));
                }
            }
        }
        places
    }

    fn is_map(&self, members: &BTreeMap<&str, Vec<&Value>>, objects: usize) -> bool {
        let mut kinds = members.values().flatten().map(|value| discriminant(*value));
        let first = kinds.next();
        let is_of_one_kind = kinds.all(|kind| Some(kind) == first);
        let is_telling = |(key, values): &(&&str, &Vec<&Value>)| {
            let is_rare = objects == 1 || values.len() * 2 <= objects;
            is_data(key)
                || is_rare && key.contains(' ')
                || self.list_private_names().contains(&key.to_lowercase())
        };
        let telling = members.iter().filter(is_telling).count();
        telling * 2 > members.len()
            || is_of_one_kind
                && objects > 1
                && members.values().filter(|values| values.len() == 1).count()
                    >= MIN_MAP_KEYS.max(members.len() / 2)
    }
}

fn group_members<'v>(objects: &[&'v Map<String, Value>]) -> BTreeMap<&'v str, Vec<&'v Value>> {
    let mut members: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, value) in objects.iter().copied().flatten() {
        members.entry(key.as_str()).or_default().push(value);
    }
    members
}
