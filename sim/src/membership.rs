//! The operator that adds, replaces and removes coordinators while jobs run. It makes one change at
//! a time, and retries if the outcome is unknown.

use holdfast_client::{ControlApi, GrpcClient, v1};
use holdfast_types::Fault;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

use crate::config::Config;
use crate::oracle::judge;
use crate::outcome::Failure;
use crate::places::coordinator_address;
use crate::stage::{RunProgress, Stage};
use crate::trace;

/// The delay between two changes, in milliseconds.
const PAUSE: std::ops::RangeInclusive<u64> = 2_000..=9_000;
/// The minimum number of coordinators.
const MIN_COORDINATOR_COUNT: usize = 3;

/// The operator that changes the set of coordinators.
#[derive(Debug)]
pub(crate) struct MembershipOperator {
    client: GrpcClient,
    config: Config,
    progress: RunProgress,
    rng: StdRng,
}

impl MembershipOperator {
    /// Creates the operator. `client` must cover all coordinators, including the spares.
    pub(crate) fn new(
        client: GrpcClient,
        config: Config,
        progress: RunProgress,
        seed: u64,
    ) -> Self {
        Self {
            client,
            config,
            progress,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Runs until the faults end.
    pub(crate) async fn work(mut self) -> Result<(), Failure> {
        // The next id that was never a member. Ids are not reused.
        let mut next = self.config.coordinators + 1;
        let last = self.config.coordinators + self.config.spares;
        while self.progress.stage() == Stage::Chaos {
            let pause = self.rng.random_range(PAUSE);
            tokio::time::sleep(Duration::from_millis(pause)).await;
            match self.change(&mut next, last).await {
                Ok(()) => {}
                Err(fault) => {
                    judge(&fault)?;
                    trace::event("user", format_args!("registrar: {fault}"));
                }
            }
        }
        Ok(())
    }

    async fn change(&mut self, next: &mut u64, last: u64) -> Result<(), Fault> {
        let status = self.client.cluster_status().await?;
        let members: Vec<u64> = status
            .coordinators
            .iter()
            .map(|coordinator| coordinator.node)
            .collect();
        if members.contains(next) {
            // An earlier request lost its response, or was only partly applied.
            let voter =
                |coordinator: &v1::Coordinator| coordinator.node == *next && coordinator.voter;
            if status.coordinators.iter().any(voter) {
                *next += 1;
            }
        }
        // A spare that was never added, or has not learned of it yet, reports no members. Do not
        // base a change on its status.
        let Some(&any) = members.choose(&mut self.rng) else {
            return Ok(());
        };
        if *next <= last {
            let request = v1::AddMemberRequest {
                node: *next,
                address: coordinator_address(*next),
                replace: if self.rng.random_bool(0.6) { any } else { 0 },
            };
            let mark = match request.replace {
                0 => "coordinators added",
                _ => "coordinators replaced",
            };
            trace::event("user", format_args!("registrar: {request:?}"));
            self.client.add_member(request).await?;
            *next += 1;
            self.progress.mark(mark);
        } else if members.len() > MIN_COORDINATOR_COUNT {
            trace::event("user", format_args!("registrar: remove {any}"));
            let request = v1::RemoveMemberRequest {
                node: any,
                force: false,
            };
            self.client.remove_member(request).await?;
            self.progress.mark("coordinators removed");
        }
        Ok(())
    }
}
