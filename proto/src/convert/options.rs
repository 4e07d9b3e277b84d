//! Options of jobs.

use holdfast_types::customer::Customer;
use holdfast_types::{Fault, Options, RestoreOptions, Rights};

use crate::v1;

impl v1::JobOptions {
    /// A message of the options that differ from their defaults, or `None` if there are none.
    pub fn of(options: &impl Options) -> Option<Self> {
        let values = options.values().into_iter();
        Self::of_texts(values.map(|(option, values)| (option.name, values)))
    }

    /// A message of these names and values, or `None` if there are none.
    pub fn of_texts<'a>(given: impl IntoIterator<Item = (&'a str, Vec<String>)>) -> Option<Self> {
        let given = given.into_iter().map(|(name, values)| v1::JobOption {
            name: name.to_owned(),
            values,
        });
        let given: Vec<_> = given.collect();
        (!given.is_empty()).then_some(Self { given })
    }

    /// Returns `options` with the changes in this message.
    ///
    /// # Errors
    /// As [`Options::set`].
    pub fn apply_to<T: Options>(&self, mut options: T) -> Result<T, Fault> {
        for option in &self.given {
            options.set(&option.name, &option.values)?;
        }
        Ok(options)
    }

    /// Validates and converts a message, which may be absent.
    ///
    /// # Errors
    /// As [`Options::set`].
    pub fn read<T: Options>(wire: Option<&Self>) -> Result<T, Fault> {
        wire.map_or_else(|| Ok(T::default()), |wire| wire.apply_to(T::default()))
    }
}

impl v1::SubmitRestoreRequest {
    /// Returns its options. A caller may give some as fields of their own, which no new option gets.
    ///
    /// # Errors
    /// As [`Options::set`].
    pub fn read_options(&self) -> Result<RestoreOptions, Fault> {
        let mut options: RestoreOptions = v1::JobOptions::read(self.options.as_ref())?;
        options.schema_only |= self.schema_only;
        options.verify_data |= self.verify_backup_table_data;
        options.skip_missing_foreign_keys |= self.skip_missing_foreign_keys;
        options.skip_missing_sequences |= self.skip_missing_sequences;
        options.skip_missing_sequence_owners |= self.skip_missing_sequence_owners;
        options.rights.grants &= self.grants != Some(false);
        options.rights.owners &= self.owners != Some(false);
        options.rights.skip_missing_roles |= self.skip_missing_roles;
        Ok(options)
    }
}

impl v1::Standby {
    /// Returns who owns and may use its objects.
    #[must_use]
    pub fn rights(&self) -> Rights {
        Rights {
            grants: !self.no_grants,
            owners: !self.no_owner,
            skip_missing_roles: self.skip_missing_roles,
        }
    }
}

impl v1::Customer {
    /// A message of these rows and links, or `None` if there are none.
    pub fn of(rows: Vec<String>, links: Vec<String>) -> Option<Self> {
        (!rows.is_empty() || !links.is_empty()).then_some(Self { rows, links })
    }

    /// Validates and converts a message, which may be absent.
    ///
    /// # Errors
    /// As [`Customer::check`].
    pub fn read(wire: Option<&Self>) -> Result<Customer, Fault> {
        let Self { rows, links } = wire.cloned().unwrap_or_default();
        let customer = Customer { rows, links };
        customer.check()?;
        Ok(customer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{BackupOptions, Exclusions, Millis};

    fn options() -> BackupOptions {
        BackupOptions {
            strict: true,
            exclude: Exclusions {
                databases: vec!["a*".to_owned()],
                schemas: vec!["b".to_owned()],
                tables: vec!["c.d.e".to_owned()],
                table_data: vec!["f".to_owned()],
            },
            globals: false,
            give_up_after: Some(Millis(0)),
            ..BackupOptions::default()
        }
    }

    #[test]
    fn options_go_there_and_back() {
        let mut wire = v1::JobOptions::of(&options()).expect("some");
        assert_eq!(v1::JobOptions::read(Some(&wire)), Ok(options()));
        wire.given[0].name = "unknown".to_owned();
        assert!(wire.apply_to(options()).is_err());
        assert_eq!(v1::JobOptions::of(&BackupOptions::default()), None);
    }

    #[test]
    fn a_change_keeps_the_options_that_it_does_not_name() {
        let change =
            v1::JobOptions::of_texts([("exclude_tables", vec![String::new()])]).expect("some");
        let mut expected = options();
        expected.exclude.tables.clear();
        assert_eq!(change.apply_to(options()), Ok(expected));
    }
}
