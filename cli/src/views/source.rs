//! Sources.

use holdfast_client::v1;
use holdfast_types::{ByteCount, count_of};
use serde::Serialize;
use std::collections::BTreeMap;

use super::hold::all_standings_table;
use crate::output::Table;

/// A registered source.
#[derive(Debug, Serialize)]
pub(crate) struct SourceView {
    #[serde(flatten)]
    source: v1::Source,
    /// The holds on the source, if they were requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    holds: Option<Vec<v1::Hold>>,
}

/// Describes the member's resource limits for backups, if any are set.
fn limits(member: &v1::Member) -> String {
    let size = |bytes: u64| ByteCount(bytes).to_string();
    let streams = member.streams.map(|streams| count_of(streams, "stream"));
    let rate = member
        .bytes_per_second
        .map(|rate| format!("{}/s", size(rate)));
    let budget = member
        .wal_budget
        .map(|budget| format!("{} of log", size(budget)));
    let all: Vec<String> = [streams, rate, budget].into_iter().flatten().collect();
    all.join(", ")
}

impl From<v1::Source> for SourceView {
    fn from(source: v1::Source) -> Self {
        Self {
            source,
            holds: None,
        }
    }
}

impl SourceView {
    pub(crate) fn text(&self) -> String {
        format!(
            "source {} ({}) is registered with {}",
            self.source.name,
            self.source.kind,
            count_of(self.source.members.len(), "server")
        )
    }
}

/// All sources.
#[derive(Debug, Serialize)]
pub(crate) struct SourcesView {
    sources: Vec<SourceView>,
}

impl SourcesView {
    /// Builds the view, and assigns each of the cluster's holds to its source.
    pub(crate) fn new(list: v1::ListSourcesResponse, holds: Vec<v1::Hold>) -> Self {
        let mut by_source: BTreeMap<String, Vec<v1::Hold>> = BTreeMap::new();
        for hold in holds {
            let of = by_source.entry(hold.source.clone()).or_default();
            of.push(hold);
        }
        let sources = list.sources.into_iter().map(|source| {
            let holds = by_source.remove(&source.name).unwrap_or_default();
            SourceView {
                source,
                holds: Some(holds),
            }
        });
        Self {
            sources: sources.collect(),
        }
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Table::new(&["source", "kind", "server", "locality", "address", "limits"]);
        for SourceView { source, .. } in &self.sources {
            for member in &source.members {
                table.row([
                    source.name.clone(),
                    source.kind.clone(),
                    member.name.clone(),
                    member.locality.clone(),
                    member.address.clone(),
                    limits(member),
                ]);
                if let Some(replica) = &member.replica {
                    table.row([
                        source.name.clone(),
                        source.kind.clone(),
                        format!("{} (replica)", member.name),
                        member.locality.clone(),
                        replica.clone(),
                        String::new(),
                    ]);
                }
            }
        }
        if table.is_empty() {
            return "no sources: register one with `holdfast source add`".to_owned();
        }
        let holds = self
            .sources
            .iter()
            .filter_map(|source| source.holds.as_deref());
        let standings: Vec<_> = holds
            .map(all_standings_table)
            .filter(|standings| !standings.is_empty())
            .map(|standings| format!("\n\n{standings}"))
            .collect();
        format!("{table}{}", standings.concat())
    }
}
