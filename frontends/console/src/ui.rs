//! The plain elements of all pages. `maud` escapes every value, so users' text stays text.

mod blocks;
mod forms;
pub(crate) mod links;
mod lists;
mod messages;
pub(crate) mod remedy;
pub(crate) mod values;

pub(crate) use blocks::{
    callout, card, empty, facts, fault, heading, is_empty, list, live, report, table, tabs,
};
pub(crate) use forms::{
    ActionButton, checkbox, command, copyable, equivalent, field, folded_equivalent, hidden, input,
    secret, select,
};
pub(crate) use links::{href, job_link, segment, source_link};
pub(crate) use lists::{Filter, filters, matches, paged, paged_by};
pub(crate) use messages::{collection_name, gist, message, without_ids};
pub(crate) use remedy::hint;
pub(crate) use values::{
    Tone, count, distance, duration, meter, nothing, sentence, size, some_of, status, text,
};
