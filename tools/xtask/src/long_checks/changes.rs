//! Decides which long checks a change concerns.
//!
//! Every end-to-end test runs the whole program, so cargo's dependencies would select them all. A table
//! says instead which crates each module of tests is meant to check.

use std::path::Path;
use std::process::Command;

use super::LongCheck;
use crate::Result;
use crate::package::output;

/// The beginnings of the paths that all checks rest on.
const SHARED: [&str; 5] = ["Cargo.", "base/", "proto/", "tests/src/", "tests/support/"];

const BACKUP: &str = "sources/postgres/backup/";
const RESTORE: &str = "sources/postgres/restore/";
const STANDBY: &str = "sources/postgres/standby/";
const HISTORY: &str = "sources/postgres/history/";
const UNDO: &str = "sources/postgres/undo/";
const POSTGRES: &str = "sources/postgres/";

/// For the tests in these modules, the beginnings of the paths that they check.
const SUBJECTS: [(&[&str], &[&str]); 18] = [
    (
        &["sources/postgres/tests/postgres/backup"],
        &[
            BACKUP,
            "sources/postgres/layer/",
            "sources/postgres/log/",
            "sources/postgres/schema/",
            "sources/postgres/server/",
        ],
    ),
    (
        &[
            "sources/postgres/tests/postgres/destination",
            "sources/postgres/tests/postgres/restore",
        ],
        &[
            RESTORE,
            "sources/postgres/layer/",
            "sources/postgres/schema/",
            "sources/postgres/server/",
            "sources/postgres/state/",
        ],
    ),
    (
        &[
            "sources/postgres/tests/postgres/exactness",
            "sources/postgres/tests/postgres/server",
            "sources/postgres/tests/postgres/servers",
            "tests/end_to_end/mishaps",
            "tests/end_to_end/ordinary",
            "tests/end_to_end/ordinary_team",
            "tests/end_to_end/postgres",
            "tests/end_to_end/surroundings",
        ],
        &[POSTGRES],
    ),
    (
        &["storage/collection/tests", "tests/end_to_end/stores"],
        &["storage/collection/"],
    ),
    (&["storage/format/tests"], &["storage/format/"]),
    (&["tests/hunt/tests"], &["tests/hunt/src/"]),
    (&["tests/smoke/documents"], &["README.md", "docs/", "cli/"]),
    (&["tests/end_to_end/console"], &["frontends/console/"]),
    (&["tests/end_to_end/sql"], &["frontends/sql/"]),
    (&["tests/end_to_end/encryption"], &["storage/"]),
    (&["tests/end_to_end/undo"], &[HISTORY, UNDO]),
    (
        &["tests/end_to_end/customers"],
        &["sources/postgres/customer/", HISTORY, RESTORE, UNDO],
    ),
    (
        &["tests/end_to_end/standby", "tests/end_to_end/coming_back"],
        &[RESTORE, STANDBY, "cli/src/commands/standby"],
    ),
    (
        &["tests/end_to_end/exactness", "tests/end_to_end/histories"],
        &[POSTGRES, "worker/"],
    ),
    (
        &[
            "tests/end_to_end/bench_postgres",
            "tests/end_to_end/first_backup",
            "tests/end_to_end/one_shot",
            "tests/end_to_end/protect",
            "tests/end_to_end/server_address",
            "tests/smoke/chains",
        ],
        &["cli/", "sources/postgres/local/"],
    ),
    (
        &[
            "tests/end_to_end/fleet",
            "tests/end_to_end/health",
            "tests/end_to_end/notifications",
            "tests/end_to_end/security",
            "tests/end_to_end/week",
            "tests/end_to_end/year",
        ],
        &["coordinator/", "frontends/client/", "frontends/metrics/"],
    ),
    (
        &[
            "tests/end_to_end/copies",
            "tests/end_to_end/restore_test",
            "tests/end_to_end/retention",
            "tests/end_to_end/schedules",
            "tests/smoke/copies",
            "tests/smoke/removal",
        ],
        &["coordinator/", "ledger/", "storage/collection/"],
    ),
    (
        &[
            "tests/end_to_end/faults",
            "tests/end_to_end/operations",
            "tests/end_to_end/scenarios",
            "tests/end_to_end/upgrade",
            "tests/smoke/kills",
        ],
        &[
            "coordinator/",
            "ledger/",
            "raft/",
            "worker/",
            "sources/api/",
            "sources/mvcc/",
        ],
    ),
];

/// Lists the files that differ from a commit, whether they are committed, edited or new.
pub(super) fn list_changed_files(root: &Path, commit: &str) -> Result<Vec<String>> {
    let run_git =
        |arguments: &[&str]| output(Command::new("git").args(arguments).current_dir(root));
    let differing = run_git(&[
        "diff",
        "--name-only",
        "--no-renames",
        "-z",
        "--end-of-options",
        commit,
        "--",
    ])?;
    let untracked = run_git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    let files = differing + &untracked;
    Ok(files.split_terminator('\0').map(str::to_owned).collect())
}

/// Whether a change of this file calls for a check.
pub(super) fn concerns(file: &str, check: LongCheck<'_>) -> bool {
    let is_among = |subjects: &[&str]| subjects.iter().any(|subject| file.starts_with(subject));
    if is_among(&SHARED) {
        return true;
    }
    match check {
        LongCheck::Campaign(campaign) => is_among(campaign.subjects),
        LongCheck::Test { path, .. } => {
            let is_own_code = is_in_module(path, file.trim_end_matches(".rs"));
            is_own_code || (!file.contains("/tests/") && is_among(find_subjects(path)))
        }
    }
}

fn find_subjects(test_path: &str) -> &'static [&'static str] {
    let has_test = |modules: &[&str]| modules.iter().any(|module| is_in_module(test_path, module));
    let row = SUBJECTS.iter().find(|(modules, _)| has_test(modules));
    row.map_or(&[], |(_, subjects)| subjects)
}

/// Whether a file is the module's own, or lies in its directory.
fn is_in_module(path: &str, module: &str) -> bool {
    let rest = path.strip_prefix(module);
    rest.is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::super::{CAMPAIGNS, list_checks};
    use super::*;
    use crate::tree::Tree;

    #[test]
    fn a_test_is_chosen_for_its_subjects_its_own_code_and_what_all_share() {
        let test = LongCheck::Test {
            path: "tests/end_to_end/undo/rows.rs",
            name: "a_test",
            seconds: 1,
        };
        for (file, is_chosen) in [
            ("sources/postgres/undo/src/lib.rs", true),
            ("tests/end_to_end/undo/rows.rs", true),
            ("tests/end_to_end/undo.rs", true),
            ("base/types/src/lib.rs", true),
            ("tests/end_to_end/undo/listing.rs", false),
            ("frontends/console/src/lib.rs", false),
            ("docs/guides/UNDO.md", false),
        ] {
            assert_eq!(concerns(file, test), is_chosen, "{file}");
        }
    }

    #[test]
    fn each_long_test_has_subjects_and_each_crate_has_checks() {
        let tree = Tree::read().expect("the tree");
        let checks = list_checks(&tree);
        for check in &checks {
            if let LongCheck::Test { path, .. } = check {
                assert!(!find_subjects(path).is_empty(), "add {path} to SUBJECTS");
            }
        }
        let roots = tree.files.iter().map(|file| file.path.as_str());
        for root in roots.filter(|path| path.ends_with("/src/lib.rs")) {
            let is_checked = checks.iter().any(|check| concerns(root, *check));
            assert!(is_checked, "no long check concerns {root}");
        }
        let of_tests = SUBJECTS.iter().flat_map(|(_, subjects)| *subjects);
        let of_campaigns = CAMPAIGNS.iter().flat_map(|campaign| campaign.subjects);
        for subject in of_tests.chain(of_campaigns) {
            assert!(tree.exists(subject), "{subject} is gone");
        }
    }
}
