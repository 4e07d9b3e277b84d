//! Holds on the history of sources.

use holdfast_client::v1;
use holdfast_types::ByteCount;
use serde::Serialize;

use super::values::{nonzero, seconds, some};
use crate::output::Table;

const STANDING_HEADER: [&str; 7] = [
    "server", "database", "slot", "wal kept", "limit", "state", "xmin age",
];

fn standing_cells(standing: &v1::HoldStanding) -> [String; 7] {
    [
        standing.member.clone(),
        standing.database.clone(),
        standing.name.clone(),
        ByteCount(standing.wal_retained_bytes).to_string(),
        ByteCount(standing.wal_budget_bytes).to_string(),
        standing.wal_status.clone(),
        standing.xmin_age.to_string(),
    ]
}

/// The status of one hold on each of its servers.
pub(super) fn standings_table(standings: &[v1::HoldStanding]) -> Table {
    let mut table = Table::new(&STANDING_HEADER);
    for standing in standings {
        table.row(standing_cells(standing));
    }
    table
}

/// The status of several holds on each of their servers.
pub(super) fn all_standings_table(holds: &[v1::Hold]) -> Table {
    let mut table = Table::new(&[&["hold"][..], &STANDING_HEADER].concat());
    for hold in holds {
        for standing in &hold.standings {
            let id = [hold.id.to_string()];
            table.cells(id.into_iter().chain(standing_cells(standing)));
        }
    }
    table
}

pub(super) fn holds_table(holds: &[v1::Hold]) -> Table {
    let header = [
        "hold",
        "job",
        "source",
        "position",
        "age",
        "state",
        "chain",
        "collection",
    ];
    let mut table = Table::new(&header);
    for hold in holds {
        table.row([
            hold.id.to_string(),
            nonzero(hold.job),
            hold.source.clone(),
            hold.position.clone(),
            seconds(hold.age_seconds),
            match hold.left_on.as_str() {
                "" if hold.missing_on.is_empty() => hold.state.clone(),
                "" => format!("missing on {}", hold.missing_on.join(", ")),
                server => format!("{} on {server}", hold.state),
            },
            hold.chain.clone(),
            hold.collection.clone(),
        ]);
    }
    table
}

/// All holds of a cluster.
#[derive(Debug, Serialize)]
pub(crate) struct HoldsView {
    holds: Vec<v1::Hold>,
}

impl From<v1::ClusterStatusResponse> for HoldsView {
    fn from(status: v1::ClusterStatusResponse) -> Self {
        Self {
            holds: status.holds,
        }
    }
}

impl HoldsView {
    pub(crate) fn text(&self) -> String {
        let table = holds_table(&self.holds);
        let standings = all_standings_table(&self.holds);
        match (table.is_empty(), standings.is_empty()) {
            (true, _) => "no holds".to_owned(),
            (false, true) => table.to_string(),
            (false, false) => format!("{table}\n\n{standings}"),
        }
    }
}

/// A dropped hold.
#[derive(Debug, Serialize)]
pub(crate) struct DroppedHoldView {
    dropped: String,
    warning: Option<String>,
    no_op: bool,
}

impl DroppedHoldView {
    pub(crate) fn new(hold: u64, answer: v1::DropHoldResponse) -> Self {
        Self {
            dropped: hold.to_string(),
            warning: some(answer.warning),
            no_op: answer.no_op,
        }
    }

    pub(crate) fn text(&self) -> String {
        let outcome = if self.no_op {
            format!("hold {} was being released already", self.dropped)
        } else {
            format!("hold {} is released", self.dropped)
        };
        match &self.warning {
            Some(warning) => format!("{outcome}: {warning}"),
            None => outcome,
        }
    }
}
