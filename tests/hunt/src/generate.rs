//! Writes the script of a seed.
//!
//! Statements are drawn from the forms and values that the server supplies, and tried in a rehearsal.
//! Holdfast has no part in that, so a seed gives the same script for every build.

mod catalog;
mod forms;
mod grammar;
mod history;
mod ingredients;
mod picker;
mod replica;
mod rows;
mod standby;
mod timeline;
mod types;
mod values;

use rand::SeedableRng;
use rand::rngs::StdRng;
use std::collections::BTreeSet;

use crate::Result;
use crate::coverage::{Coverage, Topic};
use crate::script::Script;
use crate::servers::DATABASE;
use crate::session::Session;
use history::Author;
use ingredients::Ingredients;
use timeline::Timeline;

/// The types that the columns of tables have, also inside arrays and domains.
const USED_TYPES: &str = "
    WITH RECURSIVE used AS (
        SELECT atttypid AS oid FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
        WHERE relkind = 'r' AND attnum > 0 AND relnamespace::regnamespace::text ~ '^\"?g[0-9]+_'
        UNION SELECT greatest(typbasetype, typelem) FROM pg_type JOIN used USING (oid))
    SELECT format_type(oid, -1) FROM used";

/// Limits what seeds choose.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// The number of groups.
    pub(crate) groups: u32,
    /// Whether only this machine's release of PostgreSQL is used.
    pub(crate) is_local: bool,
    /// Whether a standby takes the place of the other readers.
    pub(crate) has_standby: bool,
    /// Whether backups read from a replica of the source.
    pub(crate) has_replica: bool,
}

/// Returns the script of a seed, and what it reaches.
pub(crate) fn generate(seed: u64, limits: Limits) -> Result<(Script, Coverage)> {
    let mut random = StdRng::seed_from_u64(seed);
    let (mut rehearsal, protection) = ingredients::choose_setup(limits.is_local, &mut random)?;
    let binaries = rehearsal.server().binaries().to_owned();
    let dsn = rehearsal.server().dsn("postgres");
    let all_ddl = forms::read_ddl(&binaries, &dsn)?;
    let ingredients = Ingredients::choose(&mut rehearsal, &all_ddl, seed, &mut random)?;
    let author = Author {
        rehearsal,
        random,
        ingredients,
        used_forms: BTreeSet::new(),
        forms_for_all: BTreeSet::new(),
    };
    let author = Timeline::write(author, protection, limits.groups)?;

    let mut coverage = Coverage::default();
    for form in &all_ddl {
        let is_of_tables =
            form.text.starts_with("ALTER TABLE [") || form.text.starts_with("ALTER TABLE ALL");
        let topic = if is_of_tables {
            Topic::AlterTable
        } else {
            Topic::OtherForms
        };
        coverage.note(
            topic,
            &form.summarise(),
            author.used_forms.contains(&form.text),
        );
    }
    let used_types = Session::open(author.rehearsal.server(), DATABASE)?.column(USED_TYPES)?;
    for (oid, data_type) in author.ingredients.values.column_types() {
        let topic = if types::is_built_in(oid) {
            Topic::BuiltInTypes
        } else {
            Topic::ExtensionTypes
        };
        coverage.note(topic, &data_type.name, used_types.contains(&data_type.name));
    }
    let commands = forms::read_commands(&binaries, &dsn)?;
    let mut script = author.rehearsal.finish();
    // Large tables are read in page ranges, scanned after DDL, and carried by points.
    script.setup.small_bytes = (seed % 2 == 1).then(|| "0".to_owned());
    if limits.has_standby {
        script = standby::replace_checks(&script, seed);
    }
    if limits.has_replica {
        script = replica::add_events(&script, seed);
    }
    coverage.note_script(&script, &commands);
    Ok((script, coverage))
}
