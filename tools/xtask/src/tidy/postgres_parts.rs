//! Checks that the parts of the PostgreSQL source import each other in one direction only. They are
//! modules of one crate, so cargo cannot enforce that.

use super::Finding;
use crate::Result;
use crate::tree::{TextFile, Tree};

const SOURCES: &str = "sources/postgres/src/";

/// Each part may refer to those before it.
const PARTS: [&str; 9] = [
    "server", "schema", "log", "layer", "state", "restore", "history", "export", "backup",
];

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    Ok(tree.files.iter().flat_map(check_file).collect())
}

fn check_file(file: &TextFile) -> Vec<Finding> {
    let path = file.path.strip_prefix(SOURCES).unwrap_or_default();
    let own = path.split(['/', '.']).next().unwrap_or_default();
    let later = PARTS.into_iter().skip_while(|part| *part != own).skip(1);
    let mut findings = Vec::new();
    for part in later {
        let lines = file.text.lines().zip(1..);
        let uses = lines.filter(|(line, _)| line.contains(&format!("crate::{part}::")));
        findings.extend(uses.map(|(_, number)| {
            Finding::line(
                &file.path,
                number,
                format!("`{own}` may not refer to `{part}`"),
            )
        }));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reference_to_a_later_part_is_a_finding() {
        let file = TextFile {
            path: format!("{SOURCES}layer/rows.rs"),
            text: "use crate::server::A;\nuse crate::backup::B;\nuse crate::layer::C;".to_owned(),
        };
        let lines: Vec<_> = check_file(&file).iter().map(|found| found.line).collect();
        assert_eq!(lines, [Some(2)]);
    }
}
