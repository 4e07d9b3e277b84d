//! Fills the placeholders of a form with the objects of a group.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use std::collections::BTreeMap;

use super::catalog::{Catalog, Kind, Object};
use super::grammar::Placeholders;
use super::ingredients::Ingredients;
use super::types::{Field, Oid, Shape};
use crate::group::Group;
use crate::servers::{DATABASE, OWNERS, TABLESPACE};
use crate::session::quote_literal;

/// An access method that each script creates before it uses it.
pub(crate) const ACCESS_METHOD: &str = "second_heap";

/// The placeholders that have one of some fixed texts.
const CHOICES: [(&str, &[&str]); 25] = [
    ("attribute_option", &["n_distinct"]),
    ("database_name", &[DATABASE]),
    ("lang_name", &["plpgsql"]),
    ("boolean", &["TRUE", "FALSE"]),
    ("cache column_number", &["1", "5"]),
    (
        "collation",
        &["\"C\"", "\"POSIX\"", "\"und-x-icu\"", "\"sv-x-icu\""],
    ),
    ("compression_method", &["pglz", "lz4"]),
    ("configuration_parameter", &["search_path"]),
    (
        "domain_constraint",
        &["CHECK (VALUE IS NOT NULL)", "CHECK (num_nulls(VALUE) < 2)"],
    ),
    ("extension_name", &["plpgsql"]),
    ("increment", &["2", "-1"]),
    ("index_method", &["btree", "hash", "gist"]),
    ("integer new_target execution_cost", &["1", "200"]),
    ("large_object loid", &["70001", "70002"]),
    ("maxvalue", &["900", "32767"]),
    (
        "method",
        &["btree", "hash", "gist", "gin", "brin", "spgist", "heap"],
    ),
    ("minvalue", &["-5", "1"]),
    ("new_access_method", &["heap", ACCESS_METHOD]),
    ("new_owner role_name", &OWNERS),
    (
        "new_tablespace tablespace_name",
        &["pg_default", TABLESPACE, TABLESPACE],
    ),
    ("numeric_literal restart start", &["1", "2", "800"]),
    ("operator", &["=", "=", "&&"]),
    ("referential_action", &["CASCADE", "SET NULL", "RESTRICT"]),
    (
        "sequence_option sequence_options",
        &["INCREMENT 3", "CACHE 5", "CYCLE", "START 700"],
    ),
    ("statistics_kind", &["ndistinct", "dependencies", "mcv"]),
];

/// The options of tables, columns, views and functions, each with a value.
const OPTIONS: [(&str, &str); 9] = [
    ("fillfactor", "50"),
    ("toast_tuple_target", "128"),
    ("user_catalog_table", "TRUE"),
    ("vacuum_truncate", "FALSE"),
    ("toast.autovacuum_enabled", "FALSE"),
    ("deduplicate_items", "FALSE"),
    ("n_distinct", "-1"),
    ("security_barrier", "TRUE"),
    ("search_path", "public"),
];

/// The words that say what kind of object `name` stands for.
const KINDS: [(&str, Kind); 15] = [
    ("TABLE", Kind::Table),
    ("TRUNCATE", Kind::Table),
    ("MATERIALIZED", Kind::MaterializedView),
    ("VIEW", Kind::View),
    ("SCHEMA", Kind::Schema),
    ("TYPE", Kind::Type),
    ("DOMAIN", Kind::Domain),
    ("INDEX", Kind::Index),
    ("SEQUENCE", Kind::Sequence),
    ("TRIGGER", Kind::Trigger),
    ("POLICY", Kind::Policy),
    ("RULE", Kind::Rule),
    ("STATISTICS", Kind::Statistics),
    ("FUNCTION", Kind::Function),
    ("ROUTINE", Kind::Function),
];

/// The choices for one drawing of a form.
pub(crate) struct Picker<'a> {
    pub(super) random: &'a mut StdRng,
    pub(super) ingredients: &'a Ingredients,
    pub(super) catalog: &'a Catalog,
    group: Group,
    /// A number that no row of the group has had.
    pub(super) next_number: &'a mut u32,
    /// The table, view or type that the statement is about.
    subject: Option<&'a Object>,
    /// The kind of the object that `name` stood for.
    kind: Kind,
    /// The column that was named last.
    pub(super) column: Option<&'a Object>,
    /// The type that was named last, or else that of the column.
    pub(super) data_type: Option<Oid>,
    /// The placeholders that keep their text throughout a form.
    texts: BTreeMap<String, String>,
}

impl Placeholders for Picker<'_> {
    fn random(&mut self) -> &mut StdRng {
        self.random
    }

    fn begin_item(&mut self) {
        self.column = None;
        self.data_type = None;
    }

    fn fill(&mut self, name: &str, before: &[String]) -> Option<String> {
        let is_kept = ["new_", "the_", "other_", "spare_"];
        if !is_kept.iter().any(|prefix| name.starts_with(prefix)) {
            return self.pick(name, before);
        }
        if !self.texts.contains_key(name) {
            let text = self.pick(name, before)?;
            self.texts.insert(name.to_owned(), text);
        }
        self.texts.get(name).cloned()
    }
}

impl<'a> Picker<'a> {
    pub(crate) fn new(
        random: &'a mut StdRng,
        ingredients: &'a Ingredients,
        group: Group,
        catalog: &'a Catalog,
        next_number: &'a mut u32,
    ) -> Self {
        Self {
            subject: catalog.of_kind(Kind::Table).choose(random),
            kind: Kind::Table,
            random,
            ingredients,
            catalog,
            group,
            next_number,
            column: None,
            data_type: None,
            texts: BTreeMap::new(),
        }
    }

    /// Makes the statement one about this table.
    pub(crate) fn about(mut self, table: Option<&'a Object>) -> Self {
        self.subject = table.or(self.subject);
        self
    }

    fn pick(&mut self, name: &str, before: &[String]) -> Option<String> {
        let has_name = |(names, _): &&(&str, _)| names.split(' ').any(|word| word == name);
        if let Some((_, texts)) = CHOICES.iter().find(has_name) {
            return Some(self.choose(texts));
        }
        let verb = find_verb(before);
        let is_created = before.first().is_some_and(|word| word == "CREATE");
        match name {
            "name" if verb == "TABLESPACE" => self.pick("tablespace_name", before),
            "name" if is_created => self.pick_unused_name(),
            "name" => self.pick_subject(before),
            "table_name" if is_created && self.is_query_of_table(before) => self.pick_new_object(),
            "table_name" => Some(self.subject?.full_name()),
            "own_name" => Some(self.subject?.name.clone()),
            "the_type" => Some(self.subject?.full_name()),
            "spare_table" => Some(format!("{}.spare", self.subject?.schema)),
            "other_table" | "parent_table" | "partition_name" => {
                let other = self.pick_other_table()?;
                self.texts
                    .insert("other_name".to_owned(), other.name.clone());
                Some(other.full_name())
            }
            "reftable" => self.pick_any(Kind::Table),
            "refcolumn" => Some("id".to_owned()),
            "query" => Some(format!("TABLE {}", self.subject?.full_name())),
            "the_schema" | "schema_name" => self.pick_any(Kind::Schema),
            "other_schema" | "new_schema" => self.pick_other_schema(),
            "new_schema_name" => self.pick_new_schema_name(),
            "new_name" if self.kind == Kind::Schema => self.pick_new_schema_name(),
            "new_name" | "new_index" | "new_trigger" | "new_rule" | "new_policy" => {
                self.pick_unused_name()
            }
            "new_table" | "new_table_2" | "new_table_3" | "new_type" | "new_function"
            | "statistics_name" => self.pick_new_object(),
            "column_name" | "attribute_name" if verb == "ADD" => self.pick_new_column(),
            "new_column" | "new_column_name" | "new_attribute_name" => self.pick_new_column(),
            "column_name" | "the_column" | "other_column" => self.pick_column(),
            "table_name.column_name" => {
                let table = self.catalog.of_kind(Kind::Table).choose(self.random)?;
                let column = self
                    .catalog
                    .parts(Kind::Column, table.oid)
                    .choose(self.random)?;
                Some(format!("{}.{}", table.full_name(), column.name))
            }
            "attribute_name" => Some(self.fields()?.choose(self.random)?.name.clone()),
            "constraint_name" if ["ALTER", "DROP", "RENAME", "VALIDATE"].contains(&verb) => {
                self.pick_part(Kind::Constraint)
            }
            "constraint_name" | "new_constraint_name" => Some(self.choose(&["k1", "k2", "k3"])),
            "index_name" if verb == "PARTITION" => self.pick_any(Kind::Index),
            "index_name" => self.pick_part(Kind::Index),
            "trigger_name" => self.pick_part(Kind::Trigger),
            "rewrite_rule_name" => self.pick_part(Kind::Rule),
            "type_name" => self.pick_any(Kind::Type),
            "domain_name" => self.pick_any(Kind::Domain),
            "routine_name" | "function_name" => self.pick_any(Kind::Function),
            "sequence_name" => self.pick_any(Kind::Sequence),
            "sequence_literal" => Some(quote_literal(&self.pick_any(Kind::Sequence)?)),
            "first_labels" => {
                let labels = self.ingredients.names[..2]
                    .iter()
                    .map(|label| quote_literal(label));
                Some(labels.collect::<Vec<_>>().join(", "))
            }
            "new_enum_value" | "label_text" => Some(quote_literal(
                self.ingredients.names[..4].choose(self.random)?,
            )),
            "existing_enum_value" | "neighbor_enum_value" | "the_label" | "other_label" => {
                self.pick_label()
            }
            "storage_parameter" => Some(OPTIONS[..6].choose(self.random)?.0.to_owned()),
            "view_option_name" => Some("security_barrier".to_owned()),
            "value" | "view_option_value" => {
                let option = &before[before.len().checked_sub(2)?];
                let found = OPTIONS.iter().find(|(name, _)| name == option)?;
                Some(found.1.to_owned())
            }
            "partition_bound_expr" => Some(self.choose(&["-1000", "3", "1000"])),
            "setting" => self.ingredients.settings.choose(self.random).cloned(),
            "trigger_body" => Some("'BEGIN RETURN coalesce(NEW, OLD); END'".to_owned()),
            _ => self.pick_expression(name, before),
        }
    }

    pub(super) fn choose(&mut self, texts: &[&str]) -> String {
        texts[self.random.random_range(0..texts.len())].to_owned()
    }

    /// Whether `before` is the beginning of `CREATE TABLE AS`.
    fn is_query_of_table(&self, before: &[String]) -> bool {
        find_verb(before) == "TABLE"
            && !before.iter().any(|word| word == "AS")
            && self.texts.is_empty()
    }

    fn pick_subject(&mut self, before: &[String]) -> Option<String> {
        let named = |(word, _): &&(&str, Kind)| before.iter().any(|earlier| earlier == word);
        self.kind = KINDS.iter().find(named)?.1;
        let object = self.catalog.of_kind(self.kind).choose(self.random)?;
        if object.schema.is_empty() && object.parent != 0 {
            let mut tables = self.catalog.of_kind(Kind::Table);
            self.subject = tables.find(|table| table.oid == object.parent);
        } else {
            self.subject = Some(object);
        }
        if let Some(Shape::Domain(base)) = self.shape() {
            self.data_type = Some(*base);
        }
        Some(object.full_name())
    }

    fn shape(&self) -> Option<&'a Shape> {
        Some(&self.catalog.types.get(&self.subject?.oid)?.shape)
    }

    fn fields(&self) -> Option<&'a [Field]> {
        match self.shape()? {
            Shape::Composite(fields) => Some(fields),
            _ => None,
        }
    }

    fn pick_label(&mut self) -> Option<String> {
        let Shape::Enum(labels) = self.shape()? else {
            return None;
        };
        let unused = labels
            .iter()
            .filter(|label| !self.texts.values().any(|text| text == *label));
        unused.choose(self.random).cloned()
    }

    pub(super) fn columns(&self) -> Vec<&'a Object> {
        let columns = self
            .subject
            .map(|table| self.catalog.parts(Kind::Column, table.oid));
        columns.into_iter().flatten().collect()
    }

    fn pick_column(&mut self) -> Option<String> {
        let mut columns = self.columns();
        columns.retain(|column| !self.texts.values().any(|text| *text == column.name));
        let column = *columns.choose(self.random)?;
        self.column = Some(column);
        self.data_type = Some(column.data_type);
        Some(column.name.clone())
    }

    fn pick_any(&mut self, kind: Kind) -> Option<String> {
        Some(self.catalog.of_kind(kind).choose(self.random)?.full_name())
    }

    fn pick_part(&mut self, kind: Kind) -> Option<String> {
        let parts = self.catalog.parts(kind, self.subject?.oid);
        Some(parts.choose(self.random)?.name.clone())
    }

    fn pick_other_table(&mut self) -> Option<&'a Object> {
        let subject = self.subject?;
        let others = self
            .catalog
            .of_kind(Kind::Table)
            .filter(|table| *table != subject);
        others.choose(self.random)
    }

    fn pick_other_schema(&mut self) -> Option<String> {
        let own = self.texts.get("the_schema");
        let own = own.or(self.subject.map(|table| &table.schema));
        let others = self
            .catalog
            .of_kind(Kind::Schema)
            .filter(|schema| Some(&schema.name) != own);
        Some(others.choose(self.random)?.name.clone())
    }

    fn pick_new_schema_name(&mut self) -> Option<String> {
        let names = self.ingredients.names[..4].iter();
        let names = names.map(|name| quote_name(&format!("{}{name}", self.group)));
        let unused = names.filter(|name| {
            self.catalog
                .of_kind(Kind::Schema)
                .all(|schema| schema.name != *name)
        });
        unused.choose(self.random)
    }

    /// Returns the first of a few names that is free, so that names are reused.
    fn pick_unused_name(&mut self) -> Option<String> {
        let schema = self.subject.map(|table| table.schema.clone());
        self.find_unused_name(&schema?)
    }

    fn find_unused_name(&self, schema: &str) -> Option<String> {
        let names = ["", "2", "3"].into_iter().flat_map(|suffix| {
            let names = self.ingredients.names.iter();
            names.map(move |name| quote_name(&format!("{name}{suffix}")))
        });
        let is_taken = |name: &String| {
            let full_name = format!("{schema}.{name}");
            let mut objects = self.catalog.objects.iter();
            objects.any(|object| object.schema == schema && object.name == *name)
                || self
                    .texts
                    .values()
                    .any(|text| text == name || *text == full_name)
        };
        names.into_iter().find(|name| !is_taken(name))
    }

    fn pick_new_object(&mut self) -> Option<String> {
        let schema = self.pick_any(Kind::Schema)?;
        let name = self.find_unused_name(&schema)?;
        Some(format!("{schema}.{name}"))
    }

    fn pick_new_column(&mut self) -> Option<String> {
        self.column = None;
        let mut taken: Vec<_> = self.columns().iter().map(|column| &column.name).collect();
        taken.extend(self.fields().into_iter().flatten().map(|field| &field.name));
        let mut names = self.ingredients.names.iter().map(|name| quote_name(name));
        names.find(|name| !taken.contains(&name))
    }
}

/// Returns the last word that says what is done, or to what kind of object.
pub(super) fn find_verb(before: &[String]) -> &str {
    let fillers = [
        "COLUMN",
        "ATTRIBUTE",
        "CONSTRAINT",
        "IF",
        "NOT",
        "EXISTS",
        "(",
    ];
    let mut words = before.iter().rev().map(String::as_str);
    words.find(|word| !fillers.contains(word)).unwrap_or("")
}

/// Quotes a name as the server does, for the names that scripts use.
pub(crate) fn quote_name(name: &str) -> String {
    let is_plain = |character: char| {
        character.is_ascii_lowercase() || character.is_ascii_digit() || character == '_'
    };
    if name.chars().all(is_plain) && name != "user" {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}
