//! External connections: stored URIs.

use holdfast_types::{
    CollectionAccess, ConnectionName, ConnectionRecord, ErrorCode, Fault, JobId, JobSpec,
};

use super::Apply;
use crate::outcome::Outcome;

/// The maximum number of connections. Every snapshot includes them all.
const MAX_CONNECTIONS: usize = 10_000;
/// The maximum length of a sealed connection, in bytes.
const MAX_BYTES: usize = 64 << 10;

impl Apply<'_> {
    pub(super) fn put_connection(
        &mut self,
        connection: &ConnectionRecord,
        alter: bool,
    ) -> Result<Outcome, Fault> {
        let name = &connection.name;
        if connection.sealed.as_bytes().len() > MAX_BYTES {
            return Err(Fault::invalid(format!(
                "the URI of connection {name} is longer than {MAX_BYTES} bytes"
            )));
        }
        match (self.ledger.connections.get(name), alter) {
            (None, true) => return Err(unknown(name)),
            (Some(_), false) => {
                return Err(Fault::new(
                    ErrorCode::AlreadyExists,
                    format!("connection {name} exists already"),
                )
                .hint("choose another name, or change it with `holdfast connection update`"));
            }
            (Some(before), true) if before.address != connection.address => {
                self.check_unused(name, "change its destination")?;
            }
            (Some(_), true) => {}
            (None, false) if self.ledger.connections.len() >= MAX_CONNECTIONS => {
                return Err(Fault::new(
                    ErrorCode::ResourceExhausted,
                    format!("there are {MAX_CONNECTIONS} connections already"),
                )
                .hint("drop one that is not used any more"));
            }
            (None, false) => {}
        }
        self.ledger
            .connections
            .insert(name.clone(), connection.clone());
        Ok(Outcome::Done)
    }

    pub(super) fn drop_connection(&mut self, name: &ConnectionName) -> Result<Outcome, Fault> {
        if !self.ledger.connections.contains_key(name) {
            return Err(unknown(name));
        }
        self.check_unused(name, "be dropped")?;
        self.ledger.connections.remove(name);
        Ok(Outcome::Done)
    }

    /// Checks that all of a job's connections exist. They cannot be dropped while the job uses
    /// them.
    pub(super) fn check_connections(&self, spec: &JobSpec) -> Result<(), Fault> {
        accesses_of(spec).try_for_each(|access| self.check_reachable(access))
    }

    /// Checks that all connections used to reach a collection exist.
    pub(super) fn check_reachable(&self, access: &CollectionAccess) -> Result<(), Fault> {
        let mut used = access.connections.iter();
        match used.find(|name| !self.ledger.connections.contains_key(name)) {
            None => Ok(()),
            Some(name) => Err(unknown(name)),
        }
    }

    /// Checks that no unfinished job and no schedule uses the connection.
    fn check_unused(&self, name: &ConnectionName, what: &str) -> Result<(), Fault> {
        let mut schedules = self.ledger.schedules.values();
        if let Some(schedule) = schedules.find(|schedule| {
            let template = &schedule.template;
            let of_copy = template.copy.iter().map(|copy| &copy.to.access);
            of_copy
                .chain([&template.access])
                .any(|access| access.connections.contains(name))
        }) {
            return Err(Fault::precondition(format!(
                    "connection {name} cannot {what} while schedule {} uses it",
                    schedule.id
                ),
            )
            .hint(
                "drop the schedule, or give it another collection; a connection's secrets can be changed at any time",
            ));
        }
        let uses = |job: &JobId| {
            let job = self.ledger.jobs.get(job);
            job.is_some_and(|job| {
                accesses_of(job.spec()).any(|access| access.connections.contains(name))
            })
        };
        match self.ledger.attention.iter().find(|job| uses(job)) {
            None => Ok(()),
            Some(job) => Err(Fault::precondition(format!("connection {name} cannot {what} while job {job} uses it"),
            )
            .hint("wait for that job, or cancel it; secrets of a connection may be changed at any time")),
        }
    }
}

fn accesses_of(spec: &JobSpec) -> impl Iterator<Item = &CollectionAccess> {
    spec.copy_target()
        .map(|to| &to.access)
        .into_iter()
        .chain([spec.access()])
}

fn unknown(name: &ConnectionName) -> Fault {
    Fault::not_found(format!("there is no connection {name}"))
        .hint("list the connections with `holdfast connection show`")
}
