//! The wire protocol: generated messages and services, conversions to and from [`holdfast_types`],
//! and the transport that carries gRPC over a real or simulated [`holdfast_env::Net`].

#![warn(missing_docs)]

mod convert;
mod fault;
mod fields;
mod json;
mod peer;
mod protection_state;
#[cfg(test)]
mod redaction_tests;
mod transport;

pub use convert::{
    ChangeOrder, ChangeQuery, CheckAnswer, CheckOrder, CheckReport, CheckWhat, ExportOrder, Grant,
    HoldAnswer, HoldOrder, Lease, LeaseReport, LeaseReportBody, LogCopyOrder, SpanWork, Work,
    WorkerQuestion, WorkerRequest, cluster_from_wire, from_json, planned_to_wire, sealed_to_wire,
    to_json,
};
pub use fault::{CallKind, fault_to_status, fault_to_wire, status_to_fault, wire_to_fault};
pub use fields::{RestorableTimes, parse_instant};
pub use peer::{NodesOnly, Peer};
pub use protection_state::ProtectionState;
pub use transport::{ChannelOptions, IncomingSocket, channel, incoming};

/// The messages and services of `proto/holdfast/v1/*.proto`.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::large_futures,
    reason = "generated"
)]
pub mod v1 {
    tonic::include_proto!("holdfast.v1");
    include!(concat!(env!("OUT_DIR"), "/redacted.rs"));
}

/// The descriptors of every protocol file, for the reflection service.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The maximum message size on either side, in bytes. Reports and plan batches are split far below
/// it, so a larger message means a broken or hostile peer.
pub const MAX_MESSAGE_SIZE: usize = 16 * 1024 * 1024;
