//! The change log: the row changes committed between two positions, in order.
//!
//! It is read through SQL (`pg_logical_slot_peek_binary_changes`), which costs the server a third
//! as much as a walsender. Reading confirms nothing, so the same window can be read again and
//! yields the same events at the same positions. Each event is passed on as soon as its position
//! is known, so a consumer that stores events must tolerate duplicates.

mod bound_tables;
mod cell_map;
mod event;
mod line_binding;
mod line_samples;
mod reader;
mod row_changes;
mod sender_read;
mod signatures;
mod stored_messages;
mod text_decoder;
mod time_cut;
mod transaction_queue;
mod translator;

pub use bound_tables::{BoundTable, NeededValues};
pub use cell_map::CarriedColumns;
pub use event::{
    ChangePosition, Event, RowChange, RowTally, Transaction, Truncation, UnplannedRelation,
};
pub use line_binding::{ALWAYS, ColumnSpan, LineBinding, NameSpan};
pub use line_samples::{LineCheck, LineSample, LineSampler, LineSamples, Misfit};
pub use reader::{
    CHUNK, ChangeStream, FLUSH_DEADLINE, SlotMessages, WindowRequest, chunks, wait_until_flushed,
    wait_until_free,
};
pub use stored_messages::{CollectedMessages, MessageFilter, begun_by, erase_time, frame, unframe};
pub use text_decoder::{TextDecoder, has_origins};
pub use time_cut::TimeCut;
pub use translator::Translator;
