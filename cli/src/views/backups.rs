//! Collections: chains and layers.

use holdfast_client::v1;
use holdfast_types::{ByteCount, count_of};
use serde::Serialize;
use std::collections::BTreeMap;

use super::follow_job::windows_text;
use crate::output::Table;

/// What becomes of a chain.
fn retention_text(chain: &v1::Chain) -> String {
    match chain.expires.as_str() {
        "" if chain.kept.is_empty() && !chain.pin.is_empty() => format!("pinned: {}", chain.pin),
        "" => chain.kept.clone(),
        expires => format!("{}, until {expires}", chain.kept),
    }
}

/// The chains of a collection.
#[derive(Debug, Serialize)]
pub(crate) struct ChainsView(pub(crate) v1::ListBackupsResponse);

impl ChainsView {
    pub(crate) fn text(&self) -> String {
        let mut table = Table::new(&[
            "chain",
            "end",
            "backups",
            "latest",
            "encrypted",
            "restorable from",
            "kept",
        ]);
        for chain in &self.0.chains {
            table.row([
                chain.subdir.clone(),
                chain.end.clone(),
                chain.layers.to_string(),
                if chain.latest { "yes" } else { "" }.to_owned(),
                if chain.encrypted { "yes" } else { "" }.to_owned(),
                chain.start.clone(),
                retention_text(chain),
            ]);
        }
        table.named_columns(self.0.chains.iter().map(|chain| &chain.options));
        match self.0.chains.iter().find(|chain| !chain.log_end.is_empty()) {
            Some(chain) => format!(
                "{table}\n\nthe collected log makes the latest chain restorable until {}",
                chain.log_end
            ),
            None => render_table(&table),
        }
    }

    /// Lists the individual backups, newest first.
    pub(crate) fn text_by_id(&self) -> String {
        let mut table = Table::new(&["id", "end", "restorable since", "chain"]);
        let backups = self.0.chains.iter().flat_map(|chain| {
            let backups = chain.backups.iter();
            backups.map(move |backup| (backup, &chain.subdir))
        });
        let mut backups: Vec<_> = backups.collect();
        backups.sort_by(|(left, _), (right, _)| right.end.cmp(&left.end));
        for (backup, subdir) in &backups {
            table.row([
                backup.id.clone(),
                backup.end.clone(),
                backup.revision_start.clone(),
                (*subdir).clone(),
            ]);
        }
        table.named_columns(backups.iter().map(|(backup, _)| &backup.options));
        render_table(&table)
    }
}

fn render_table(table: &Table) -> String {
    if table.is_empty() {
        "no backups".to_owned()
    } else {
        table.to_string()
    }
}

/// The chains that expire, and the reasons why the others are kept.
#[derive(Debug, Serialize)]
pub(crate) struct ExpiryView {
    /// The job that removes the chains, or `None` if there is nothing to remove.
    job: Option<String>,
    dry_run: bool,
    chains: Vec<v1::ExpiringChain>,
}

impl ExpiryView {
    pub(crate) fn new(answer: v1::ExpireBackupsResponse, dry_run: bool) -> Self {
        Self {
            job: (answer.job != 0).then(|| answer.job.to_string()),
            dry_run,
            chains: answer.chains,
        }
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Table::new(&["chain", "end", "backups", "expires", "reason"]);
        for chain in &self.chains {
            table.row([
                chain.subdir.clone(),
                chain.end.clone(),
                chain.layers.to_string(),
                match (chain.expires, chain.sheds) {
                    (true, _) => "yes",
                    (false, true) => "all but its full",
                    (false, false) => "",
                }
                .to_owned(),
                chain.reason.clone(),
            ]);
        }
        let going = self.chains.iter().filter(|chain| chain.expires).count();
        let what = match (&self.job, self.dry_run) {
            (Some(job), _) => format!("job {job} is removing the expired chains"),
            (None, true) => match self.chains.iter().filter(|chain| chain.sheds).count() {
                0 => format!("{} would be removed", count_of(going, "chain")),
                shed => format!(
                    "{} would be removed, and {shed} cut to the full",
                    count_of(going, "chain")
                ),
            },
            (None, false) => "nothing to remove".to_owned(),
        };
        if table.is_empty() {
            what
        } else {
            format!("{table}\n\n{what}")
        }
    }
}

/// One chain, layer by layer.
#[derive(Debug, Serialize)]
pub(crate) struct ShownChainView {
    subdir: String,
    layers: Vec<v1::Layer>,
    restorable: Vec<String>,
    /// The restorable log positions of each member that has a log.
    restorable_log: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    log_windows: Vec<v1::LogWindow>,
    problems: Vec<String>,
    problems_left_out: u64,
}

impl From<v1::ShowBackupResponse> for ShownChainView {
    fn from(shown: v1::ShowBackupResponse) -> Self {
        Self {
            subdir: shown.subdir,
            layers: shown.layers,
            restorable: shown.restorable,
            restorable_log: shown
                .logs
                .into_iter()
                .map(|log| (log.member, log.places))
                .collect(),
            log_windows: shown.log_windows,
            problems: shown.problems,
            problems_left_out: shown.problems_left_out,
        }
    }
}

impl ShownChainView {
    /// Returns whether the check found problems in the store.
    pub(crate) fn has_problems(&self) -> bool {
        !self.problems.is_empty()
    }

    /// Returns the tables that the newest layer no longer contains, each with the end of the last
    /// layer that does.
    fn gone(&self) -> BTreeMap<String, &str> {
        let mut last = BTreeMap::new();
        for layer in &self.layers {
            let tables = layer.tables.iter().filter(|table| !table.table.is_empty());
            last.extend(tables.map(|table| {
                let name = format!("{}.{}", table.database, table.table);
                (name, layer.end.as_str())
            }));
        }
        let newest = self.layers.last().map(|layer| layer.end.as_str());
        last.retain(|_, end| Some(*end) != newest);
        last
    }

    pub(crate) fn text(&self) -> String {
        let mut layers = Table::new(&[
            "type", "start", "end", "history", "rows", "size", "stored", "objects", "path",
        ]);
        let mut tables = Table::new(&["backup", "server", "table", "rows", "size"]);
        for layer in &self.layers {
            layers.row([
                layer.backup_type.clone(),
                layer.start.clone(),
                layer.end.clone(),
                if layer.revision_history { "yes" } else { "" }.to_owned(),
                layer.rows.to_string(),
                ByteCount(layer.size_bytes).to_string(),
                ByteCount(layer.file_bytes).to_string(),
                layer.objects.to_string(),
                layer.path.clone(),
            ]);
            for table in &layer.tables {
                // The changes of a log-based database are stored together for all its tables.
                let mut others = layer.tables.iter().filter(|other| {
                    other.member == table.member
                        && other.database == table.database
                        && other.table.is_empty() != table.table.is_empty()
                });
                let name = match (table.table.as_str(), others.clone().next()) {
                    ("", None) => format!("{} (no tables)", table.database),
                    ("", Some(_)) => format!("{} (changes of its tables)", table.database),
                    (name, _) => format!("{}.{name}", table.database),
                };
                let is_elsewhere = !table.table.is_empty()
                    && table.rows == 0
                    && others.any(|database| database.rows > 0);
                let (rows, size) = if is_elsewhere {
                    (String::new(), String::new())
                } else {
                    (
                        table.rows.to_string(),
                        ByteCount(table.size_bytes).to_string(),
                    )
                };
                tables.row([layer.end.clone(), table.member.clone(), name, rows, size]);
            }
        }
        layers.named_columns(self.layers.iter().map(|layer| &layer.options));
        let mut text = format!("{layers}\n");
        if !tables.is_empty() {
            text.push_str(&format!("\n{tables}\n"));
        }
        let gone = self.gone().into_iter();
        let gone =
            gone.map(|(name, end)| format!("not in the newest backup: {name}, last as of {end}\n"));
        let gone: String = gone.collect();
        if !gone.is_empty() {
            text.push_str(&format!("\n{gone}"));
        }
        text.push_str(&windows_text(&self.log_windows));
        if !self.restorable.is_empty() {
            text.push_str(&format!("\nrestorable: {}\n", self.restorable.join(", ")));
        }
        for (member, places) in &self.restorable_log {
            text.push_str(&format!(
                "restorable LSNs of {member}: {}\n",
                places.join(", ")
            ));
        }
        for problem in &self.problems {
            text.push_str(&format!("problem: {problem}\n"));
        }
        if let more @ 1.. = self.problems_left_out {
            text.push_str(&format!("further problems: {more} more damaged objects\n"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_shows_what_goes_and_why_the_rest_stays() {
        let chain = |subdir: &str, expires, reason: &str| v1::ExpiringChain {
            subdir: subdir.into(),
            end: "2026-11-23T19:08:00Z".into(),
            layers: 2,
            expires,
            reason: reason.into(),
            ..v1::ExpiringChain::default()
        };
        let answer = |job| v1::ExpireBackupsResponse {
            job,
            chains: vec![
                chain("2026/11/23-190800.00", true, ""),
                chain("2026/11/24-190800.00", false, "it is the newest"),
            ],
            ..v1::ExpireBackupsResponse::default()
        };
        assert_eq!(
            ExpiryView::new(answer(0), true).text(),
            "\
CHAIN                 END                   BACKUPS  EXPIRES  REASON
2026/11/23-190800.00  2026-11-23T19:08:00Z  2        yes      -
2026/11/24-190800.00  2026-11-23T19:08:00Z  2        -        it is the newest

1 chain would be removed"
        );
        let begun = ExpiryView::new(answer(7), false).text();
        assert!(
            begun.ends_with("job 7 is removing the expired chains"),
            "{begun}"
        );
        let nothing = ExpiryView::new(v1::ExpireBackupsResponse::default(), false);
        assert_eq!(nothing.text(), "nothing to remove");
    }

    #[test]
    fn recorded_options_get_a_column_if_any_backup_has_them() {
        let mut chains = vec![v1::Chain::default(); 2];
        let view = |chains: &[v1::Chain]| {
            ChainsView(v1::ListBackupsResponse {
                chains: chains.to_vec(),
                remains: Vec::new(),
            })
        };
        assert!(view(&chains).text().contains("KEPT\n"));
        chains[1].options = [("description".into(), "before v2".into())].into();
        let text = view(&chains).text();
        let ends: Vec<_> = text
            .lines()
            .filter_map(|line| line.rsplit("  ").next())
            .collect();
        assert_eq!(ends, ["DESCRIPTION", "-", "before v2"]);
        let json = serde_json::json!(view(&chains));
        assert_eq!(json["chains"][1]["options"]["description"], "before v2");
    }

    #[test]
    fn a_chain_shows_layers_tables_windows_and_problems() {
        let shown = ShownChainView::from(v1::ShowBackupResponse {
            subdir: "2026/11/23-190800.00".into(),
            layers: vec![v1::Layer {
                path: "2026/11/23-190800.00".into(),
                backup_type: "full".into(),
                end: "2026-11-23T19:08:00Z".into(),
                rows: 10,
                size_bytes: 2048,
                file_bytes: 1024,
                objects: 1,
                tables: vec![v1::LayerTable {
                    member: "m1".into(),
                    database: "app".into(),
                    table: "t".into(),
                    rows: 10,
                    size_bytes: 2048,
                    relation: 1,
                }],
                ..v1::Layer::default()
            }],
            restorable: vec!["2026-11-23T19:08:00Z".into()],
            problems: vec!["object x is missing".into()],
            problems_left_out: 7,
            files_left_out: 0,
            log_windows: Vec::new(),
            logs: vec![v1::RestorableLog {
                member: "m1".into(),
                places: vec!["0/A".into(), "[0/A, 0/14]".into()],
            }],
            retention: None,
        });
        assert!(shown.has_problems());
        assert_eq!(
            shown.text(),
            "\
TYPE  START  END                   HISTORY  ROWS  SIZE     STORED   OBJECTS  PATH
full  -      2026-11-23T19:08:00Z  -        10    2.0 KiB  1.0 KiB  1        2026/11/23-190800.00

BACKUP                SERVER  TABLE  ROWS  SIZE
2026-11-23T19:08:00Z  m1      app.t  10    2.0 KiB

restorable: 2026-11-23T19:08:00Z
restorable LSNs of m1: 0/A, [0/A, 0/14]
problem: object x is missing
further problems: 7 more damaged objects
"
        );
    }
}
