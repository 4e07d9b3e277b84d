//! External connections, the workers' checks of their stores, and the residency of a chain's bytes.

use holdfast_client::v1;
use holdfast_types::ByteCount;
use serde::Serialize;

use super::values::some;
use crate::output::Table;

/// Connections, without their secrets.
#[derive(Debug, Serialize)]
pub(crate) struct ConnectionsView {
    connections: Vec<v1::Connection>,
}

impl From<Vec<v1::Connection>> for ConnectionsView {
    fn from(connections: Vec<v1::Connection>) -> Self {
        Self { connections }
    }
}

impl ConnectionsView {
    pub(crate) fn text(&self) -> String {
        let mut table = Table::new(&["connection", "changed", "uri"]);
        for found in &self.connections {
            table.row([found.name.clone(), found.changed.clone(), found.uri.clone()]);
        }
        if table.is_empty() {
            "there are no connections".to_owned()
        } else {
            table.to_string()
        }
    }
}

#[derive(Debug, Serialize)]
struct CheckedStoreView {
    worker: String,
    locality: Option<String>,
    ok: bool,
    error: Option<String>,
    transferred: u64,
    read_speed: u64,
    write_speed: u64,
    can_delete: bool,
    unseen: Vec<String>,
}

/// The result of each worker's check.
#[derive(Debug, Serialize)]
pub(crate) struct CheckedStoresView {
    place: String,
    workers: Vec<CheckedStoreView>,
}

impl From<v1::CheckConnectionResponse> for CheckedStoresView {
    fn from(answer: v1::CheckConnectionResponse) -> Self {
        let view = |row: v1::CheckedStore| CheckedStoreView {
            worker: row.worker,
            locality: some(row.locality),
            ok: row.fault.is_none() && row.unseen.is_empty(),
            error: row.fault.map(|fault| fault.message),
            transferred: row.transferred,
            read_speed: row.read_speed,
            write_speed: row.write_speed,
            can_delete: row.can_delete,
            unseen: row.unseen,
        };
        Self {
            place: answer.place,
            workers: answer.workers.into_iter().map(view).collect(),
        }
    }
}

impl CheckedStoresView {
    /// Returns whether every worker can use the store and all see the same data. Missing permission
    /// to delete is reported, but is not an error.
    pub(crate) fn is_fine(&self) -> bool {
        self.workers.iter().all(|worker| worker.ok)
    }

    pub(crate) fn text(&self) -> String {
        let header = [
            "worker",
            "locality",
            "ok",
            "transferred",
            "read/s",
            "write/s",
            "can delete",
            "error",
        ];
        let mut table = Table::new(&header);
        for row in &self.workers {
            let unseen = if row.unseen.is_empty() {
                None
            } else {
                Some(format!(
                    "cannot see what {} wrote: the URI points to different storage on the two workers",
                    row.unseen.join(", ")
                ))
            };
            table.row([
                row.worker.clone(),
                row.locality.clone().unwrap_or_default(),
                word(row.ok),
                ByteCount(row.transferred).to_string(),
                ByteCount(row.read_speed).to_string(),
                ByteCount(row.write_speed).to_string(),
                word(row.can_delete),
                row.error.clone().or(unseen).unwrap_or_default(),
            ]);
        }
        format!("{}\n{table}", self.place)
    }
}

fn word(yes: bool) -> String {
    if yes {
        "yes".to_owned()
    } else {
        "no".to_owned()
    }
}

/// The bytes of a chain in each store.
#[derive(Debug, Serialize)]
pub(crate) struct ResidencyView(pub(crate) v1::CheckResidencyResponse);

impl ResidencyView {
    /// Returns whether everything is in the correct store.
    pub(crate) fn is_fine(&self) -> bool {
        self.0.violations_total == 0
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Table::new(&["store", "for", "server", "locality", "objects", "bytes"]);
        for store in &self.0.stores {
            let tier = some(store.tier.clone()).unwrap_or_else(|| "default".to_owned());
            table.row([
                store.store.clone(),
                tier.clone(),
                String::new(),
                String::new(),
                store.objects.to_string(),
                ByteCount(store.bytes).to_string(),
            ]);
            for member in &store.members {
                table.row([
                    store.store.clone(),
                    tier.clone(),
                    member.member.clone(),
                    member.locality.clone(),
                    member.objects.to_string(),
                    ByteCount(member.bytes).to_string(),
                ]);
            }
        }
        let mut text = format!("chain {}\n{table}", self.0.subdir);
        for violation in &self.0.violations {
            text.push_str(&format!("\nviolation: {violation}"));
        }
        let more = self
            .0
            .violations_total
            .saturating_sub(self.0.violations.len() as u64);
        if more > 0 {
            text.push_str(&format!("\nand {more} more"));
        }
        if self.is_fine() {
            text.push_str("\nevery object is in the right store");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_sees_another_place_is_not_fine() {
        let row = |worker: &str, unseen: &[&str]| v1::CheckedStore {
            worker: worker.into(),
            transferred: 1 << 20,
            unseen: unseen.iter().map(ToString::to_string).collect(),
            ..v1::CheckedStore::default()
        };
        let view = |rows: Vec<v1::CheckedStore>| {
            CheckedStoresView::from(v1::CheckConnectionResponse {
                place: "file:///x".into(),
                workers: rows,
            })
        };
        assert!(view(vec![row("w1", &[]), row("w2", &[])]).is_fine());
        let split = view(vec![row("w1", &["w2"]), row("w2", &["w1"])]);
        assert!(!split.is_fine());
        assert!(
            split.text().contains("cannot see what w2 wrote"),
            "{}",
            split.text()
        );
    }

    #[test]
    fn violations_are_shown_and_the_rest_counted() {
        let view = ResidencyView(v1::CheckResidencyResponse {
            violations: vec!["x lies in y".into()],
            violations_total: 3,
            ..v1::CheckResidencyResponse::default()
        });
        assert!(!view.is_fine());
        assert!(view.text().contains("violation: x lies in y"));
        assert!(view.text().contains("and 2 more"));
    }
}
