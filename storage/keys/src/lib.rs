//! Wraps the data key of an encrypted chain with passphrases and key management services.
//!
//! The crate gets a chain's data key from a user's passphrase or KMS URIs, and builds key info
//! objects. It stores nothing. A [`KeyService`] is shared by reference. It derives at most two
//! passphrase keys at once, because each needs 64 MiB.
//!
//! Only this crate and `collection` use a library that does its own network I/O (`object_store`'s
//! HTTP client). Here it serves only KMS URIs, on coordinators, when a job is submitted or a
//! chain's keys are changed. Workers never call a KMS.
//!
//! # Invariants
//! * A data key leaves the process only wrapped.
//! * Secrets never appear in errors, logs or `Debug` output.
//! * The cost that a key info object can impose on a reader is bounded.

#![warn(missing_debug_implementations)]

mod kms;
mod passphrase;
mod recent_keys;
mod ring;
mod service;
mod spellings;

pub use kms::KmsUri;
pub use ring::KeyRing;
pub use service::KeyService;
