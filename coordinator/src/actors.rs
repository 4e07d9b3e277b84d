//! The leader and the actors that run during its term. Each is a supervised actix actor. An actor's
//! state is volatile, so after a panic its work only has to be requested again.
//!
//! | actor | does |
//! |---|---|
//! | leader | starts and ends leader terms, and hands out pending effects |
//! | dispatcher | leases ready tasks to workers |
//! | committer | batches workers' reports into raft entries and acknowledges them |
//! | lease keeper | ends the leases of workers that fell silent |
//! | outage watch | records the outages that no worker reports |
//! | hold watch | monitors the holds on log-based members |
//! | chain closer | ends the chains that have lost their schedule |
//! | key watch | seals secrets again when the cluster key has changed |
//! | schedule clock | submits the backups that are due |
//! | starter, hold releaser | perform one kind of effect each ([`effect_runner`]) |
//!
//! An actor that serves one kind of job is in that kind's folder of [`crate::jobs`].

mod chain_closer;
pub(crate) mod committer;
pub(crate) mod dispatcher;
pub(crate) mod effect_runner;
mod follower_dismisser;
mod follower_mover;
mod hold_keeper;
pub(crate) mod hold_watch;
pub(crate) mod key_watch;
pub(crate) mod leader;
pub(crate) mod lease_keeper;
mod lease_refresher;
pub(crate) mod outage_watch;
pub(crate) mod schedule_clock;
pub(crate) mod starter;
pub(crate) mod term_loop;
pub(crate) mod trend_clock;
