//! Describes a cluster's servers, schedules and users in one file, for `apply` and `fleet`.
//!
//! `file` reads the `entries`, and `declaration` turns those and their `secrets` into requests of the control API.
//! `plan` compares the requests with the cluster, and gives the `steps` that make the two equal. `export` writes the
//! entries of a running cluster.

mod declaration;
mod declared_schedule;
mod entries;
mod export;
mod file;
mod new_cluster;
mod plan;
mod secrets;
mod server_checks;
mod state;
mod steps;

pub(crate) use declaration::Declaration;
pub(crate) use export::write_fleet_file;
pub(crate) use new_cluster::form_cluster;
pub(crate) use plan::FleetPlan;
pub(crate) use steps::{Change, Step};
