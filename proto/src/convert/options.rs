//! Options of jobs.

use holdfast_types::customer::Customer;
use holdfast_types::{Fault, JobOption, JobOptions};

use crate::v1;

impl v1::JobOptions {
    /// A message of these options and their values, or `None` if there are none.
    pub fn of(given: impl IntoIterator<Item = (&'static JobOption, Vec<String>)>) -> Option<Self> {
        let given = given.into_iter().map(|(option, values)| v1::JobOption {
            name: option.name.to_owned(),
            values,
        });
        let given: Vec<_> = given.collect();
        (!given.is_empty()).then_some(Self { given })
    }

    /// Returns `options` with the changes in this message.
    ///
    /// # Errors
    /// As [`JobOptions::set`].
    pub fn apply_to(&self, mut options: JobOptions) -> Result<JobOptions, Fault> {
        for option in &self.given {
            options.set(&option.name, &option.values)?;
        }
        Ok(options)
    }

    /// Validates and converts the message.
    ///
    /// # Errors
    /// As [`JobOptions::set`].
    pub fn read(&self) -> Result<JobOptions, Fault> {
        self.apply_to(JobOptions::default())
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
    use holdfast_types::{Exclusions, Globals, Millis};

    fn options() -> JobOptions {
        JobOptions {
            strict: true,
            exclude: Exclusions {
                databases: vec!["a*".to_owned()],
                schemas: vec!["b".to_owned()],
                tables: vec!["c.d.e".to_owned()],
                table_data: vec!["f".to_owned()],
            },
            globals: Globals::Without,
            give_up_after: Some(Millis(0)),
            ..JobOptions::default()
        }
    }

    #[test]
    fn options_go_there_and_back() {
        let mut wire = v1::JobOptions::of(options().values()).expect("some");
        assert_eq!(wire.read(), Ok(options()));
        wire.given[0].name = "unknown".to_owned();
        assert!(wire.read().is_err());
        assert_eq!(v1::JobOptions::of(JobOptions::default().values()), None);
    }

    #[test]
    fn a_change_keeps_the_options_that_it_does_not_name() {
        let tables = JobOption::named("exclude_tables").expect("an option");
        let change = v1::JobOptions::of([(tables, vec![String::new()])]).expect("some");
        let mut expected = options();
        expected.exclude.tables.clear();
        assert_eq!(change.apply_to(options()), Ok(expected));
    }
}
