//! What a declaration of options gives: a struct, and the description of each of its fields.
//!
//! Outside its struct, an option is a name and its values as text.

use std::collections::BTreeMap;

use super::value::{Value, ValueKind};
use crate::error::Fault;
use crate::source_kind::SourceKind;
use crate::units::count_of;

/// Declares a struct of options.
///
/// `name: Type as Kind { … }` is one option. `Kind` is a variant of [`Value`], and the braces set fields of
/// [`JobOption`]. A plain `name: Type` includes the options of another such struct.
macro_rules! options {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {$(
            #[doc = $help:literal]
            $(#[serde $serde:tt])?
            $field:ident: $type:ty $(as $kind:ident { $($key:ident: $value:expr),* $(,)? })?,
        )*}
    ) => {
        #[derive(Debug, Clone, PartialEq, Eq)]
        $(#[$attribute])*
        pub struct $name {$(
            #[doc = $help]
            $(#[serde $serde])?
            pub $field: $type,
        )*}

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: options!(@default $($kind)?)),* }
            }
        }

        impl Options for $name {
            fn list_fields(&mut self) -> Vec<(JobOption, value::Value<'_>)> {
                let fields = [$(options!(@fields self.$field, $help $(, $kind { $($key: $value),* })?)),*];
                fields.into_iter().flatten().collect()
            }
        }
    };
    (@default OnByDefault) => { true };
    (@default $($kind:ident)?) => { Default::default() };
    (@fields $options:ident.$group:ident, $help:literal) => { $options.$group.list_fields() };
    (@fields $options:ident.$field:ident, $help:literal, $kind:ident { $($key:ident: $value:expr),* }) => {{
        let value = value::Value::$kind(&mut $options.$field);
        let usual = JobOption::new(stringify!($field), $help, &value);
        vec![(JobOption { $($key: $value,)* ..usual }, value)]
    }};
}
pub(super) use options;

/// The description of one option.
#[derive(Debug, Clone, Copy)]
pub struct JobOption {
    /// The name in SQL, gRPC and fleet files. By default, that of its field.
    pub name: &'static str,
    /// One line for `--help` and the manual.
    pub help: &'static str,
    /// The kind of its value.
    pub kind: ValueKind,
    /// What a command's help calls its value.
    pub value_name: &'static str,
    /// The command-line flag without dashes, if that is not its name.
    pub(super) flag: Option<&'static str>,
    /// The letter that `pg_dump` has for the same flag.
    pub short: Option<char>,
    /// The label of its field in the console. Without one, it has no field.
    pub label: Option<&'static str>,
    /// Whether a command's help lists it among the options that narrow what a job covers.
    pub is_filter: bool,
    /// Whether the layer's manifest records it. Lists of backups then show it in a column.
    pub is_recorded: bool,
    /// Whether only a source with definitions supports it, as is the default.
    pub(super) needs_definitions: bool,
    /// Whether only a restore of named tables takes it.
    pub needs_tables: bool,
    /// Whether only a schedule takes it, and no single backup.
    pub needs_schedule: bool,
    /// Refuses values that their kind would allow.
    pub(super) check: fn(&[String]) -> Result<(), Fault>,
}

impl JobOption {
    /// The size limit of an option that is the content of a file. Two of them fit into a request.
    pub const MAX_DOCUMENT_BYTES: usize = 384 << 10;

    pub(super) fn new(field: &'static str, help: &'static str, value: &Value<'_>) -> Self {
        let kind = value.kind();
        Self {
            name: field,
            help: help.trim_start(),
            kind,
            value_name: match kind {
                ValueKind::Texts => "PATTERN",
                ValueKind::Duration => "TIME",
                ValueKind::Document => "FILE",
                ValueKind::Bool { .. } | ValueKind::Text => "TEXT",
            },
            flag: None,
            short: None,
            label: None,
            is_filter: false,
            is_recorded: false,
            needs_definitions: true,
            needs_tables: false,
            needs_schedule: false,
            check: |_| Ok(()),
        }
    }

    /// Returns the command-line flag, without dashes.
    #[must_use]
    pub fn flag(&self) -> String {
        self.flag.unwrap_or(self.name).replace('_', "-")
    }

    /// Returns a value for display. A document is shown by its size and its digest.
    #[must_use]
    pub fn show_value(&self, value: &str) -> String {
        if self.kind != ValueKind::Document {
            return value.to_owned();
        }
        let lines = count_of(value.lines().count(), "line");
        format!("({lines}, {:.12})", blake3::hash(value.as_bytes()).to_hex())
    }

    /// Like [`Self::write_sql`], for display.
    fn describe(&self, values: &[String]) -> String {
        let shown: Vec<_> = values.iter().map(|value| self.show_value(value)).collect();
        self.write_sql(&shown)
    }

    /// Returns the option as SQL writes it. A switch has the value that is not its default.
    #[must_use]
    pub fn write_sql(&self, values: &[String]) -> String {
        let quoted = values
            .iter()
            .map(|value| format!("'{}'", value.replace('\'', "''")));
        let quoted = quoted.collect::<Vec<_>>().join(", ");
        let name = self.name;
        match self.kind {
            ValueKind::Bool { default: false } => name.to_owned(),
            ValueKind::Bool { default: true } => format!("{name} = false"),
            ValueKind::Texts => format!("{name} = ({quoted})"),
            ValueKind::Duration | ValueKind::Text | ValueKind::Document => {
                format!("{name} = {quoted}")
            }
        }
    }
}

/// A struct of options.
pub trait Options: Clone + Default {
    /// Pairs each option with its field, in the order in which they are printed.
    #[doc(hidden)]
    fn list_fields(&mut self) -> Vec<(JobOption, Value<'_>)>;

    /// Lists all options.
    #[must_use]
    fn list() -> Vec<JobOption> {
        let mut options = Self::default();
        options
            .list_fields()
            .into_iter()
            .map(|(option, _)| option)
            .collect()
    }

    /// Returns the option with this name.
    #[must_use]
    fn find(name: &str) -> Option<JobOption> {
        Self::list().into_iter().find(|option| option.name == name)
    }

    /// Lists the options that differ from their defaults, with their values.
    fn values(&self) -> Vec<(JobOption, Vec<String>)> {
        let mut copy = self.clone();
        let all = copy
            .list_fields()
            .into_iter()
            .map(|(option, value)| (option, value.take()));
        all.filter(|(_, values)| !values.is_empty()).collect()
    }

    /// Lists the options that differ from their defaults, as SQL writes them.
    fn given(&self) -> Vec<String> {
        let given = self.values().into_iter();
        given
            .map(|(option, values)| option.describe(&values))
            .collect()
    }

    /// Returns the options that a manifest records, each as one text.
    fn recorded(&self) -> BTreeMap<String, String> {
        let recorded = self
            .values()
            .into_iter()
            .filter(|(option, _)| option.is_recorded);
        let texts = recorded.map(|(option, values)| (option.name.to_owned(), values.join(", ")));
        texts.collect()
    }

    /// Replaces the values of one option.
    ///
    /// # Errors
    /// `Unsupported` for an unknown name, `InvalidArgument` for an illegal value.
    fn set(&mut self, name: &str, values: &[String]) -> Result<(), Fault> {
        let mut fields = self.list_fields().into_iter();
        let (option, value) = fields
            .find(|(option, _)| option.name == name)
            .ok_or_else(|| {
                let message = format!("this kind of job has no option \"{}\"", name.escape_debug());
                Fault::unsupported(message).hint("check its spelling, or upgrade the cluster")
            })?;
        let result = value.set(values, option.check);
        result.map_err(|fault| fault.context(format_args!("option {name}")))
    }

    /// Checks that a kind of source supports every option. No option is ever ignored.
    ///
    /// # Errors
    /// `Unsupported`, for the first option that does not apply.
    fn check_source(&self, source: SourceKind) -> Result<(), Fault> {
        for (option, values) in self.values() {
            if option.needs_definitions && !source.descriptor().has_definitions {
                let given = option.describe(&values);
                let message = format!(
                    "cannot use {given} with a source of kind {source}: its tables consist only of rows"
                );
                let hint = "leave the option out; to select databases or tables, name them";
                return Err(Fault::unsupported(message).hint(hint));
            }
        }
        Ok(())
    }
}
