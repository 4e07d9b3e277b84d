//! Restores of real databases: every object kind, kills at every step, individual tables, and newer
//! servers.

mod crashed;
mod encodings;
mod globals;
mod newer;
mod parts;
mod plan;
mod support;
mod tables;
mod tolerance;
mod whole;
