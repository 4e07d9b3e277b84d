//! Passes exclusions to pg_dump.

use super::process::Program;
use holdfast_postgres_server::identifier::{qualified, quote};

/// The first major version of pg_dump that reads exclusions from a file.
const FIRST_VERSION_WITH_FILTERS: u32 = 17;

/// The maximum bytes of names passed as arguments. Linux allows 2 MiB for arguments and environment
/// together.
const MAX_ARGUMENT_BYTES: usize = 3 << 19;

/// The bytes that an argument needs for its terminator and pointer.
const ARGUMENT_OVERHEAD: usize = 9;

/// The objects that pg_dump neither dumps nor locks. All names are exact.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DumpExclusions {
    /// Schemas, with all their contents.
    pub schemas: Vec<String>,
    /// Tables, views and sequences, each with its schema.
    pub tables: Vec<(String, String)>,
}

impl DumpExclusions {
    /// Returns each object's kind and its name, quoted so that the pattern matches literally.
    fn patterns(&self) -> impl Iterator<Item = (&'static str, String)> {
        let schemas = self.schemas.iter().map(|name| ("schema", quote(name)));
        let tables = self.tables.iter();
        let tables = tables.map(|(schema, name)| ("table", qualified(schema, name)));
        schemas.chain(tables)
    }

    /// Returns the oldest major version of pg_dump that can accept all the exclusions.
    #[must_use]
    pub fn oldest_tool(&self) -> u32 {
        let bytes = self.patterns().map(|(kind, pattern)| {
            let argument = argument(kind, &pattern);
            argument.len() + ARGUMENT_OVERHEAD
        });
        if bytes.sum::<usize>() > MAX_ARGUMENT_BYTES {
            FIRST_VERSION_WITH_FILTERS
        } else {
            0
        }
    }

    /// Passes the exclusions to a pg_dump of version `major`, either as arguments or on standard
    /// input, which has no size limit.
    pub(super) fn pass_to(&self, mut program: Program, major: u32) -> Program {
        let mut filter = String::new();
        for (kind, pattern) in self.patterns() {
            // A filter cannot express a name that contains a carriage return.
            if major >= FIRST_VERSION_WITH_FILTERS && !pattern.contains('\r') {
                let pattern = pattern.replace('\\', "\\\\").replace('\n', "\\n");
                filter += &format!("exclude {kind} {pattern}\n");
            } else {
                program = program.arg(argument(kind, &pattern));
            }
        }
        if filter.is_empty() {
            program
        } else {
            program.arg("--filter=-").input(filter)
        }
    }
}

fn argument(kind: &str, pattern: &str) -> String {
    format!("--exclude-{kind}={pattern}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tens_of_thousands_of_names_take_a_newer_pg_dump() {
        let of = |count: usize| {
            let tables = (0..count).map(|number| ("public".to_owned(), format!("log_{number}")));
            let exclusions = DumpExclusions {
                tables: tables.collect(),
                ..DumpExclusions::default()
            };
            exclusions.oldest_tool()
        };
        assert_eq!(
            (of(0), of(10_000), of(100_000)),
            (0, 0, FIRST_VERSION_WITH_FILTERS)
        );
    }
}
