//! `cargo xtask ci --long`: the checks that do not fit into the gate. They take hours, so they can be
//! split into [parts](parts), or limited to what has [changed](changes).

mod changes;
mod parts;

pub(crate) use parts::Part;

use std::path::Path;

use crate::ci::JOBS;
use crate::step::Steps;
use crate::suites::{self, Choice};
use crate::test_functions::{TestKind, list_tests};
use crate::tree::Tree;
use crate::{Result, exactness, hunt, ledger_fuzz, package, servers, sim, test_times, upgrade};

/// The seconds by which an ordinary long test prolongs a run on two cores, in which several run at once.
const TEST_SECONDS: u32 = 10;

/// The number of the ledger fuzzer's steps.
const FUZZ_STEPS: u64 = 1_500_000;

/// A long check that is not a test function.
#[derive(Debug)]
pub(crate) struct Campaign {
    name: &'static str,
    /// About how long it takes on two cores.
    minutes: u32,
    /// The beginnings of the paths whose changes it is meant to check.
    subjects: &'static [&'static str],
    run: fn() -> Result<()>,
}

const SIMULATED: &[&str] = &[
    "sim/",
    "coordinator/",
    "ledger/",
    "raft/",
    "worker/",
    "storage/",
    "sources/api/",
    "sources/mvcc/",
];
const HUNTED: &[&str] = &["sources/postgres/", "tests/hunt/"];

static CAMPAIGNS: [Campaign; 10] = [
    Campaign {
        name: "packages",
        minutes: 3,
        subjects: &["packaging/", "tools/xtask/src/package"],
        run: package::run_for_ci,
    },
    Campaign {
        name: "ledger fuzz",
        minutes: 5,
        subjects: &["ledger/"],
        run: || ledger_fuzz::run_for_ci(FUZZ_STEPS, u64::from(JOBS)),
    },
    Campaign {
        name: "sim scenarios",
        minutes: 5,
        subjects: SIMULATED,
        run: || sim::run_for_ci(&format!("scenarios --jobs {JOBS}")),
    },
    Campaign {
        name: "sim seeds",
        minutes: 8,
        subjects: SIMULATED,
        run: || sim::run_for_ci(&format!("run --seeds 47..=100 --jobs {JOBS}")),
    },
    Campaign {
        name: "sim mutants",
        minutes: 10,
        subjects: SIMULATED,
        run: || sim::run_for_ci(&format!("mutants --jobs {JOBS}")),
    },
    Campaign {
        name: "exactness",
        minutes: 20,
        subjects: &["sources/postgres/", "worker/"],
        run: exactness::run_for_ci,
    },
    Campaign {
        name: "hunt scripts",
        minutes: 6,
        subjects: HUNTED,
        run: || hunt::run_for_ci("replay"),
    },
    Campaign {
        name: "hunt with a standby",
        minutes: 6,
        subjects: HUNTED,
        run: || hunt::run_for_ci("--standby --groups 40 --seeds 6"),
    },
    Campaign {
        name: "hunt mutants",
        minutes: 15,
        subjects: HUNTED,
        run: || hunt::run_for_ci("mutants --local --groups 40"),
    },
    Campaign {
        name: "last release",
        minutes: 20,
        subjects: &[
            "cli/",
            "coordinator/",
            "ledger/",
            "raft/",
            "worker/",
            "sources/",
            "storage/",
        ],
        run: upgrade::judge_against_last_release,
    },
];

/// The unit that parts are made of.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LongCheck<'a> {
    Test {
        /// The path of its file.
        path: &'a str,
        name: &'a str,
        seconds: u32,
    },
    Campaign(&'static Campaign),
}

impl LongCheck<'_> {
    fn estimate_seconds(self) -> u32 {
        match self {
            Self::Test { seconds, .. } => seconds,
            Self::Campaign(campaign) => campaign.minutes * 60,
        }
    }
}

fn list_checks(tree: &Tree) -> Vec<LongCheck<'_>> {
    let mut checks: Vec<_> = CAMPAIGNS.iter().map(LongCheck::Campaign).collect();
    for test in tree.files.iter().flat_map(list_tests) {
        if let TestKind::Long { minutes } = test.kind {
            checks.push(LongCheck::Test {
                path: test.path,
                name: test.name,
                seconds: minutes.map_or(TEST_SECONDS, |minutes| minutes * 60),
            });
        }
    }
    checks
}

/// Returns one part of the checks that concern the changes since a commit.
pub(crate) fn choose<'a>(
    tree: &'a Tree,
    changed_since: Option<&str>,
    part: Option<Part>,
) -> Result<Vec<LongCheck<'a>>> {
    let mut checks = list_checks(tree);
    if let Some(commit) = changed_since {
        let files = changes::list_changed_files(&tree.root, commit)?;
        checks.retain(|check| files.iter().any(|file| changes::concerns(file, *check)));
    }
    Ok(match part {
        Some(part) => part.take_share(checks),
        None => checks,
    })
}

/// Returns a line for each check, and one for their time.
pub(crate) fn describe(checks: &[LongCheck<'_>]) -> String {
    let mut text = String::new();
    for check in checks {
        text += &match check {
            LongCheck::Test { path, name, .. } => format!("{path}: {name}\n"),
            LongCheck::Campaign(campaign) => format!("{}\n", campaign.name),
        };
    }
    text + &summarise(checks) + "\n"
}

fn summarise(checks: &[LongCheck<'_>]) -> String {
    let seconds: u32 = checks.iter().map(|check| check.estimate_seconds()).sum();
    format!(
        "long checks: {}, which take about {} min on two cores",
        checks.len(),
        seconds.div_ceil(60)
    )
}

/// Runs the checks. One that fails does not stop the others.
pub(crate) fn run(steps: &mut Steps, root: &Path, checks: &[LongCheck<'_>]) -> Result<()> {
    println!("{}", summarise(checks));
    test_times::clear_log()?;
    if checks.is_empty() {
        return Ok(());
    }
    steps.command("build", root, "cargo test --locked --no-run --test *")?;
    steps.run("servers", || servers::install(root))?;
    let mut tests: Vec<&str> = suites::list_satisfied_modules().collect();
    let mut campaigns = Vec::new();
    for check in checks {
        match check {
            LongCheck::Test { name, .. } => tests.push(name),
            LongCheck::Campaign(campaign) => campaigns.push(campaign),
        }
    }
    let mut outcomes = Vec::new();
    if !tests.is_empty() {
        let run_tests = || suites::run(root, "--test *", Choice::Ignored(&tests));
        outcomes.push(steps.run("long tests", run_tests));
    }
    for campaign in campaigns {
        outcomes.push(steps.run(campaign.name, campaign.run));
    }
    let errors = outcomes.into_iter().filter_map(Result::err);
    let errors: Vec<String> = errors.map(|error| error.to_string()).collect();
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors.join("\n").into())
    }
}
