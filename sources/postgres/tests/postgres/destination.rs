//! Restores of real databases: every object kind, kills at every step, individual tables, and newer
//! servers.

mod crashes;
mod databases;
mod encodings;
mod globals;
mod newer_versions;
mod parts;
mod plan;
mod support;
mod tables;
mod tolerance;
