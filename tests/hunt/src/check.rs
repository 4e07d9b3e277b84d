//! Checks what Holdfast's readers give against what the server had.
//!
//! Exit code 0 means equal. A refusal or a problem is a finding too, unless `pg_dump` and `pg_restore`
//! fail on the same group, or [`accepted`] gives a reason.

mod accepted;
mod loads;
mod peer;
pub(crate) mod queries;
mod standby;
mod transactions;

use holdfast_postgres_testing::Server;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Result;
use crate::coverage::{Coverage, Tally};
use crate::finding::{Finding, FindingKind};
use crate::group::Group;
use crate::play::mark::{Mark, Truth};
use crate::program::{self, Invocation, Output, Program};
use crate::script::{Reader, Script};
use crate::servers;
use crate::state::{Difference, ObjectName, Part, State};
use accepted::Circumstances;
use peer::Peer;

/// How often a reader is run, each time without the groups that it has refused so far.
const ATTEMPTS: usize = 24;

/// How many of those runs may end in a finding. Unlike a refusal, a failure takes long.
const FAILURES: usize = 5;

pub(crate) struct Checker<'a> {
    script: &'a Script,
    program: &'a Program,
    source: &'a Server,
    directory: &'a Path,
    collection: PathBuf,
    /// The command that keeps the standby.
    keeper: Option<Invocation>,
    /// The server that gets the restores. The first check starts it.
    target: Option<Server>,
    /// The number of databases and files that checks have made.
    results: u32,
    /// The groups that have made a reader fail as a whole.
    broken_groups: BTreeSet<Group>,
    /// The groups that have a finding.
    reported_groups: BTreeSet<Group>,
    pub(crate) coverage: Coverage,
}

/// What one run of a reader gave.
struct Reading {
    /// It is missing if the reader refused or failed.
    state: Option<State>,
    complaints: Vec<String>,
}

impl Reading {
    fn refused(output: &Output) -> Self {
        Self {
            state: None,
            complaints: output.complaints(),
        }
    }
}

/// Returns a command for one of a server's client programs.
pub(crate) fn postgres_tool(server: &Server, name: &str) -> Command {
    let mut command = Command::new(server.binaries().join(name));
    command
        .env_clear()
        .env("PGAPPNAME", crate::session::APPLICATION);
    command
}

impl<'a> Checker<'a> {
    pub(crate) fn new(
        script: &'a Script,
        program: &'a Program,
        source: &'a Server,
        directory: &'a Path,
        collection: PathBuf,
    ) -> Self {
        Self {
            script,
            program,
            source,
            directory,
            collection,
            keeper: None,
            target: None,
            results: 0,
            broken_groups: BTreeSet::new(),
            reported_groups: BTreeSet::new(),
            coverage: Coverage::default(),
        }
    }

    fn start_target(&mut self) -> Result<()> {
        if self.target.is_none() {
            self.target = Some(servers::start_other(&self.script.setup)?);
        }
        Ok(())
    }

    fn target(&self) -> &Server {
        self.target.as_ref().expect("each check starts the target")
    }

    /// Returns an unused name for a database or a file.
    fn make_name(&mut self) -> String {
        self.results += 1;
        format!("result{}", self.results)
    }

    /// Returns a command that reads a collection without a cluster.
    fn holdfast(&self, subcommand: &str, collection: &Path) -> Command {
        let mut command = self.program.command(self.directory, self.source.binaries());
        command.args(["--json", subcommand]).arg(collection);
        command
    }

    /// Returns the findings for those of a reader's complaints that have no accepted reason.
    fn judge(&mut self, reading: &Reading, circumstances: &Circumstances) -> Vec<Finding> {
        let mut findings = Finding::from_complaints(&reading.complaints);
        let is_refusal = reading.state.is_none() || circumstances.reader == Reader::Undo;
        findings.retain(|finding| {
            let reason = if is_refusal {
                circumstances.find_reason_for_refusal(finding)
            } else {
                circumstances.find_reason_for_problem(finding)
            };
            if self.program.is_traced {
                println!("          {}: {finding}", reason.unwrap_or("complaint"));
            }
            if let Some(reason) = reason {
                self.coverage.count(Tally::AcceptedRefusals, reason, 1);
            }
            reason.is_none()
        });
        findings
    }

    /// Checks a reader that gives the state of a mark.
    pub(crate) fn check_state(&mut self, reader: Reader, mark: &Mark) -> Result<Vec<Finding>> {
        self.start_target()?;
        let read = |checker: &mut Self, excluded: &BTreeSet<Group>| match reader {
            Reader::Query | Reader::Grouped => checker.query(reader, mark, excluded),
            Reader::Standby => checker.read_standby(mark),
            Reader::Promotion => checker.promote_standby(mark),
            Reader::Verify => checker.verify(mark),
            _ => checker.load(reader, mark, excluded),
        };
        self.check_reader(reader, mark, mark, read)
    }

    /// Runs a reader, and compares its result with the state of `expected`. If it refuses some groups,
    /// it is run again without them.
    fn check_reader(
        &mut self,
        reader: Reader,
        asked: &Mark,
        expected: &Mark,
        read: impl Fn(&mut Self, &BTreeSet<Group>) -> Result<Reading>,
    ) -> Result<Vec<Finding>> {
        let circumstances = Circumstances::of(self.script, reader, asked);
        let mut excluded = self.broken_groups.clone();
        let mut findings = Vec::new();
        let mut truth = &expected.truths[0];
        let mut differences = Vec::new();
        let mut failures = 0;
        for _ in 0..ATTEMPTS {
            let reading = read(self, &excluded)?;
            if reading.state.is_none() && reading.complaints.is_empty() && excluded.is_empty() {
                self.coverage
                    .count(Tally::SkippedChecks, &reader.to_string(), 1);
            }
            let count = excluded.len();
            if reading.state.is_none() {
                let complaints = reading.complaints.iter();
                excluded.extend(complaints.flat_map(|complaint| Group::all_named_in(complaint)));
            }
            let complaints = self.judge(&reading, &circumstances);
            if let Some(state) = &reading.state {
                let counts = |object: &ObjectName| is_compared(reader, expected, &excluded, object);
                (truth, differences) = compare(expected, reader, state, counts);
                self.count_comparison(
                    reader,
                    asked,
                    state.0.keys().filter(|object| counts(object)),
                );
            } else if reader == Reader::Restore {
                self.broken_groups
                    .extend(complaints.iter().filter_map(|complaint| complaint.group));
            }
            failures += usize::from(!complaints.is_empty());
            findings.extend(complaints);
            let is_whole = matches!(reader, Reader::Standby | Reader::Promotion);
            if reading.state.is_some()
                || is_whole
                || excluded.len() == count
                || failures == FAILURES
            {
                break;
            }
        }
        let is_new =
            |group: Option<Group>| group.is_none_or(|group| !self.reported_groups.contains(&group));
        findings.retain(|finding| is_new(finding.group));
        differences.retain(|difference| is_new(difference.object.group()));
        let (mut findings, mut differences) = self.excuse_by_peer(truth, findings, differences)?;
        // A complaint that stands has announced its group's differences.
        differences.retain(|difference| {
            findings
                .iter()
                .all(|own| own.group != difference.object.group())
        });
        let occasion = if reader == Reader::Undo {
            " after an undo"
        } else {
            ""
        };
        for difference in differences {
            let message = format!("{}{occasion}", difference.summarise());
            findings.push(
                Finding::new(FindingKind::Difference, &message)
                    .with_detail(&difference.to_string()),
            );
        }
        self.reported_groups
            .extend(findings.iter().filter_map(|finding| finding.group));
        Ok(findings)
    }

    fn count_comparison<'o>(
        &mut self,
        reader: Reader,
        mark: &Mark,
        objects: impl Iterator<Item = &'o ObjectName>,
    ) {
        let tables = objects.filter(|object| [Part::Rows, Part::Answer].contains(&object.part));
        let tables = tables.count();
        let moment = mark
            .address
            .map_or("backup".to_owned(), |address| address.to_string());
        self.coverage
            .count(Tally::Comparisons, &format!("{reader} at {moment}"), tables);
        if matches!(reader, Reader::Restore | Reader::Promotion) {
            self.coverage.histories = self.coverage.histories.max(tables);
        }
    }

    /// Returns the complaints and differences that remain if `pg_dump` and `pg_restore` are the measure.
    fn excuse_by_peer(
        &mut self,
        truth: &Truth,
        mut findings: Vec<Finding>,
        mut differences: Vec<Difference>,
    ) -> Result<(Vec<Finding>, Vec<Difference>)> {
        let groups = findings.iter().map(|finding| finding.group);
        let groups = groups.chain(
            differences
                .iter()
                .map(|difference| difference.object.group()),
        );
        let groups: BTreeSet<_> = groups.flatten().collect();
        if !groups.is_empty() {
            let name = self.make_name();
            let peer = Peer::restore(self.target(), &self.script.setup, &name, truth, &groups)?;
            let before = findings.len() + differences.len();
            if self.program.is_traced {
                let shared = differences
                    .iter()
                    .filter(|difference| peer.shares(difference));
                shared.for_each(|difference| {
                    println!(
                        "          as with pg_dump: {}: {difference}",
                        difference.summarise()
                    )
                });
            }
            let explained: Vec<_> = findings
                .extract_if(.., |finding| peer.explains(finding))
                .collect();
            let announced: BTreeSet<_> = explained
                .iter()
                .filter_map(|finding| finding.group)
                .collect();
            differences.retain(|difference| {
                let is_announced = difference
                    .object
                    .group()
                    .is_some_and(|group| announced.contains(&group));
                !(peer.shares(difference) || is_announced && !peer.is_intact(&difference.object))
            });
            let excused = before - findings.len() - differences.len();
            self.coverage
                .count(Tally::AcceptedRefusals, "pg_dump does no better", excused);
        }
        Ok((findings, differences))
    }

    fn verify(&self, mark: &Mark) -> Result<Reading> {
        let mut command = self.holdfast("verify", &self.collection);
        command.args(
            mark.options
                .iter()
                .filter(|option| option.starts_with("--subdir")),
        );
        let output = program::run(&mut command)?;
        Ok(Reading {
            state: Some(State::default()),
            complaints: output.complaints(),
        })
    }
}

/// Whether a reader must give an object as the source had it.
fn is_compared(
    reader: Reader,
    mark: &Mark,
    excluded: &BTreeSet<Group>,
    object: &ObjectName,
) -> bool {
    if object
        .group()
        .is_some_and(|group| excluded.contains(&group))
    {
        return false;
    }
    match (reader, object.part) {
        (Reader::Verify | Reader::Changes, _) => false,
        (Reader::Query | Reader::Grouped, part) => part == Part::Answer,
        (Reader::Tables | Reader::Undo | Reader::Standby, part) => part == Part::Rows,
        // Only `pg_restore --create` applies them.
        (Reader::Export | Reader::Plain, Part::Settings) => false,
        // Sequences ignore snapshots, so a reader may give a value of another time.
        (_, Part::Sequence) => mark.address.is_none() && mark.is_quiet,
        _ => true,
    }
}

/// Returns the mark's state that is closest to a result, and the differences from it.
fn compare<'m>(
    mark: &'m Mark,
    reader: Reader,
    result: &State,
    counts: impl Fn(&ObjectName) -> bool,
) -> (&'m Truth, Vec<Difference>) {
    let comparisons = mark.truths.iter().map(|truth| {
        let expected = truth
            .queries
            .get(&reader)
            .map_or(&truth.state, |queries| &queries.answers);
        (truth, expected.compare(result, &counts))
    });
    let closest = comparisons.min_by_key(|(_, differences)| differences.len());
    closest.expect("a checked mark has a state")
}
