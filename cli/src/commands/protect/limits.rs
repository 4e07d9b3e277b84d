//! The rate limit and the WAL budget of a protected server.

use holdfast_client::setup::Review;
use holdfast_client::{ControlApi, v1};
use holdfast_types::{ByteCount, Fault};

use crate::args::ProtectArgs;

/// Limits in the form of a request: `None` keeps the member's current limit, and 0 removes the
/// limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ServerLimits {
    pub(super) bytes_per_second: Option<u64>,
    wal_budget: Option<u64>,
}

impl ServerLimits {
    pub(super) fn of_arguments(arguments: &ProtectArgs) -> Self {
        Self {
            bytes_per_second: arguments.max_rate_mib.map(|mib| mib << 20),
            wal_budget: arguments.wal_budget_gib.map(|gib| gib << 30),
        }
    }

    /// Adds the default rate for the size, unless the user has chosen one, now or in the source.
    pub(super) fn fit_to_size(&mut self, source: &v1::Source, review: &Review) {
        if self.complete_from(source).bytes_per_second.is_none() {
            self.bytes_per_second = review.choose_rate();
        }
    }

    /// Returns the limits that the source will have.
    pub(super) fn complete_from(self, source: &v1::Source) -> Self {
        source.members.iter().fold(self, |limits, member| Self {
            bytes_per_second: limits.bytes_per_second.or(member.bytes_per_second),
            wal_budget: limits.wal_budget.or(member.wal_budget),
        })
    }

    /// Returns the options that would change the source.
    pub(super) fn list_changes(self, source: &v1::Source) -> Vec<String> {
        let members = &source.members;
        let mut changes = Vec::new();
        if let Some(rate) = self.bytes_per_second
            && members
                .iter()
                .any(|member| member.bytes_per_second() != rate)
        {
            changes.push(format!("--max-rate-mib {}", rate >> 20));
        }
        if let Some(budget) = self.wal_budget
            && members.iter().any(|member| member.wal_budget() != budget)
        {
            changes.push(format!("--wal-budget-gib {}", budget >> 30));
        }
        changes
    }

    /// Gives the limits to each member of a source.
    pub(super) async fn apply(self, api: &dyn ControlApi, name: &str) -> Result<(), Fault> {
        let mut source = find_source(api, name).await?;
        if self.list_changes(&source).is_empty() {
            return Ok(());
        }
        for member in &mut source.members {
            member.bytes_per_second = self.bytes_per_second;
            member.wal_budget = self.wal_budget;
        }
        let request = v1::RegisterSourceRequest {
            name: source.name,
            kind: source.kind,
            members: source.members,
        };
        api.update_source(request).await.map(drop)
    }

    pub(super) fn describe_rate(self) -> String {
        match self.bytes_per_second {
            None | Some(0) => "no limit".to_owned(),
            Some(rate) => format!("at most {} a second for each worker", ByteCount(rate)),
        }
    }

    pub(super) fn describe_wal_budget(self) -> String {
        match self.wal_budget {
            None | Some(0) => {
                "90% of max_slot_wal_keep_size, or 64 GiB if that is not set".to_owned()
            }
            Some(budget) => ByteCount(budget).to_string(),
        }
    }
}

pub(super) async fn find_source(api: &dyn ControlApi, name: &str) -> Result<v1::Source, Fault> {
    let sources = api.list_sources().await?.sources;
    let source = sources.into_iter().find(|source| source.name == name);
    source.ok_or_else(|| {
        Fault::not_found(format!("source {name} was removed meanwhile"))
            .hint("run this command again")
    })
}
