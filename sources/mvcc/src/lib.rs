//! An embedded multi-version table store that Holdfast can back up.
//!
//! One [`MvccStore`] is one member. It provides databases, key-value tables, hybrid logical time,
//! reads at any position above the garbage collection threshold, versions between two positions,
//! holds, and restores that become visible atomically. It is stored in one redb file on
//! [`holdfast_env::Env::disk`], which `layout.rs` describes.
//!
//! ```text
//! application ── MvccStore ─────────────┐                     (in process)
//! application ── MvccClient ── gRPC ── service ── MvccStore   (`serve`)
//! worker ─────── RemoteMember ─ gRPC ──┘
//! ```

#![warn(missing_debug_implementations, missing_docs)]

mod catalogue;
mod client;
mod clock;
mod commit;
mod counters;
mod directory;
mod engine;
mod error;
mod factory;
mod gc;
mod layout;
mod link;
mod local;
mod merge;
mod mutation;
mod plan;
mod read;
mod remote;
mod restore;
mod server;
mod service;
mod store;
mod walk;
mod wire;
mod writer;

pub use client::MvccClient;
pub use clock::MAX_CLOCK_OFFSET;
pub use counters::RelationCount;
pub use engine::StoreOptions;
pub use factory::MvccFactory;
pub use gc::GcStep;
pub use local::LocalMember;
pub use mutation::{MAX_KEY_LENGTH, MAX_ROW_LENGTH, Mutation};
pub use plan::PlanStream;
pub use remote::RemoteMember;
pub use restore::FingerprintStep;
pub use server::{Admission, ServeHandle, serve};
pub use service::{MemberService, service};
pub use store::{MemberStatus, MvccStore, RelationStatus};
