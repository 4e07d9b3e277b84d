//! Authentication, rights, encryption between processes, and the limits on what requests can reach.

mod endpoints;
mod paths;
