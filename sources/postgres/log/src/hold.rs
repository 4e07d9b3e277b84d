//! Holds. A hold retains a database's changes. It is a logical slot, and for `pgoutput` also a
//! publication of the keyed relations.
//!
//! # Invariants
//! * The publication exists before the slot, because a slot cannot decode changes that were not
//!   published when they were made.
//! * The publication lists its relations individually and contains only requested ones, because
//!   publishing a relation without a replica identity breaks its updates. A partitioned table is
//!   listed only if its future partitions inherit a primary key.
//! * A hold is ready when every transaction that committed before the slot's consistent point is
//!   visible to new snapshots.
//! * Only [`advance`] and a follower move the slot.
//!
//! # Crash consistency
//! An interrupted [`place()`] leaves at most a publication and a slot under the hold's names.
//! [`release`] removes them. It is idempotent and safe at any time.

mod bad_pages;
mod blockers;
mod placement;
mod publication;
mod slot;
mod wait_reporter;

pub use bad_pages::give_up_relation;
pub(crate) use bad_pages::parse_bad_page;
pub use blockers::{Blocker, remaining, writers};
pub(crate) use placement::create as create_slot;
pub use placement::{HoldWait, PlacedHold, place, wait_for_writers};
pub use publication::{
    PublicationState, is_member, is_narrowed, may_miss_new_tables, publish, published,
    refresh_decoding, take_bad_pages, try_publishing, unpublish_unidentified,
};
pub use slot::{
    SlotState, WalStatus, advance, drop_slot, has_slots, is_standbys_own, release, state, verify,
    verify_present,
};
pub use wait_reporter::WaitReporter;

use holdfast_postgres_server::plugin::Plugin;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};

/// The names of a hold on the server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HoldNames {
    /// The slot, unique on the server.
    pub slot: String,
    /// The publication, unique in the database. It exists only for `pgoutput`.
    pub publication: String,
}

/// The prefix of all Holdfast slots and publications. It distinguishes leftovers from the objects
/// of other applications.
pub const PREFIX: &str = "holdfast_";

impl HoldNames {
    /// Builds the names of a hold on one database. `tag` identifies the hold. It must be short and
    /// consist of lower-case letters, digits and `_`. Slot names are unique across the server, so
    /// they include the database's OID.
    ///
    /// # Errors
    /// `InvalidArgument` if the tag is invalid.
    pub fn new(tag: &str, database: holdfast_postgres_server::layout::Oid) -> Result<Self, Fault> {
        const LONGEST_TAG: usize = 40;
        let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        if tag.is_empty() || tag.len() > LONGEST_TAG || !tag.bytes().all(fits) {
            return Err(Fault::invalid(
                "a hold's tag must have 1 to 40 lower-case letters, digits and underscores",
            ));
        }
        Ok(Self {
            slot: format!("{}{database}", Self::slot_prefix(tag)),
            publication: format!("{PREFIX}{tag}"),
        })
    }

    /// Returns the publication, if the plugin reads one.
    pub fn publication_for(&self, plugin: Plugin) -> Option<&str> {
        plugin.needs_publication().then_some(&self.publication)
    }

    /// Returns the prefix that the slots of a hold have in all databases.
    pub fn slot_prefix(tag: &str) -> String {
        format!("{PREFIX}{tag}_")
    }
}
