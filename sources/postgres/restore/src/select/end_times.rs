//! Tells the user which time each database has, if a restore gives the end of a layer.
//!
//! A layer has one name, but its databases end one after another, by their server's clock.

use holdfast_source::{LayerReader, Notes};
use holdfast_types::{Fault, Millis};

use super::SelectedDatabase;

/// The number of databases that one note names.
const DATABASES_PER_NOTE: usize = 8;
/// The longest wait for a snapshot that is not worth a mention.
const USUAL_WAIT: Millis = Millis(5000);

/// Notes the time of each database that does not have the time in its layer's name.
pub(super) fn note_end_times(
    databases: &[SelectedDatabase],
    layer_reader: &dyn LayerReader,
    notes: &Notes,
) -> Result<(), Fault> {
    let mut times = Vec::new();
    let mut earliest = None;
    for selected in databases {
        let newest = selected.newest()?;
        let name = newest.catalog.facts.name.escape_debug();
        let ended = newest.catalog.ended_at;
        let taken = newest
            .catalog
            .definitions
            .as_ref()
            .map(|definitions| definitions.taken_at);
        if let Some(taken) = taken.filter(|taken| *taken > ended.plus(USUAL_WAIT)) {
            times.push(format!("{name} as of a moment between {ended} and {taken}"));
        } else if layer_reader
            .named_end(newest.layer)
            .is_some_and(|end| end != ended)
        {
            times.push(format!("{name} as of {ended}"));
            earliest = Some(earliest.map_or(ended, |earliest| ended.min(earliest)));
        }
    }
    if let Some(earliest) = earliest {
        notes.add_time(earliest);
    }
    for times in times.chunks(DATABASES_PER_NOTE) {
        notes.add(format!(
            "each database is restored to the end of its own backup, by its server's clock: {}",
            times.join(", ")
        ));
    }
    Ok(())
}
