//! The cluster's identity, settings and command level.

use holdfast_types::{ClusterId, Digest, ErrorCode, Fault};

use super::Apply;
use super::refresh::REFRESH_LEVEL;
use crate::outcome::Outcome;

impl Apply<'_> {
    pub(super) fn init_cluster(&mut self, cluster: ClusterId) -> Result<Outcome, Fault> {
        match self.ledger.cluster {
            Some(own) if own == cluster => Ok(Outcome::NoOp),
            Some(own) => Err(Fault::new(
                ErrorCode::AlreadyExists,
                format!("the cluster is initialised already, as {own}"),
            )
            .hint("to create another cluster, start its nodes with empty data directories")),
            None => {
                self.ledger.cluster = Some(cluster);
                Ok(Outcome::Done)
            }
        }
    }

    pub(super) fn set_setting(&mut self, name: &str, value: u64) -> Result<Outcome, Fault> {
        Ok(if self.ledger.settings.set(name, value)? {
            Outcome::Done
        } else {
            Outcome::NoOp
        })
    }

    pub(super) fn raise_level(&mut self, level: u32) -> Outcome {
        if level <= self.ledger.command_level {
            return Outcome::NoOp;
        }
        self.ledger.chain = Digest::default();
        if (self.ledger.command_level + 1..=level).contains(&REFRESH_LEVEL) {
            self.separate_refreshes();
        }
        self.ledger.command_level = level;
        Outcome::Done
    }
}
