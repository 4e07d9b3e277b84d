//! Plays a script: runs its statements on a server that Holdfast protects, and makes its checks.

pub(crate) mod application;
mod cluster;
pub(crate) mod directory;
pub(crate) mod mark;
mod replica;

use holdfast_postgres_testing::Server;
use holdfast_types::Timestamp;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::Result;
use crate::check::Checker;
use crate::coverage::{Coverage, Tally};
use crate::finding::{Finding, FindingKind};
use crate::program::{Invocation, Output, POLL, Program};
use crate::script::{Address, Event, Job, MarkName, Reader, Script, Statement, Step};
use crate::servers::{self, DATABASE};
use crate::session::Session;
use application::{Application, Effect};
use cluster::Cluster;
use directory::PlayDirectory;
use mark::{Mark, PendingMark, Truth};
use replica::SourceReplica;

/// How long a step waits for Holdfast to reach an edge.
const EDGE_WAIT: Duration = Duration::from_secs(3);

/// How long a job or a point may take before an open transaction is taken for the cause.
const TRANSACTION_WAIT: Duration = Duration::from_secs(8);

const NOW: &str = r#"SELECT to_char(clock_timestamp(), 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#;

/// The result of a play.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// At most one for each group, because one fault often shows in several readers.
    pub(crate) findings: Vec<Finding>,
    pub(crate) coverage: Coverage,
}

/// A job that was started, and not awaited yet.
#[derive(Debug)]
struct StartedJob {
    job: Job,
    id: String,
    /// Its mark, with the state at its start.
    mark: Option<(MarkName, Mark)>,
    /// The numbers of commits and statements before its start.
    commits: u32,
    statements: u32,
}

/// The end of a layer during which nothing committed.
#[derive(Debug)]
struct QuietEnd {
    time: Timestamp,
    commits: u32,
}

struct Play<'a> {
    script: &'a Script,
    source: &'a Server,
    directory: &'a Path,
    cluster: Cluster<'a>,
    replica: Option<SourceReplica>,
    application: Application,
    checker: Checker<'a>,
    jobs: Vec<StartedJob>,
    marks: BTreeMap<MarkName, Mark>,
    pending_mark: Option<PendingMark>,
    last_end: Option<QuietEnd>,
    /// The place of the present step.
    step: usize,
    outcome: Outcome,
    /// Whether a job or a step has failed, so that only checks still make sense.
    is_broken: bool,
}

/// Plays a script that was rehearsed.
pub(crate) fn play(script: &Script, program: &Program) -> Result<Outcome> {
    let started = Instant::now();
    let directory = PlayDirectory::create()?;
    let directory = directory.path();
    let source = servers::start_source(&script.setup)?;
    servers::create_database(&source, &script.setup, DATABASE)?;
    let cluster = Cluster::new(program, &script.setup, directory, &source)?;
    let mut play = Play {
        script,
        source: &source,
        directory,
        application: Application::connect(
            &source,
            script.setup.has_publication(),
            program.max_wait,
        )?,
        checker: Checker::new(script, program, &source, directory, cluster.collection()),
        cluster,
        replica: None,
        jobs: Vec::new(),
        marks: BTreeMap::new(),
        pending_mark: None,
        last_end: None,
        step: 0,
        outcome: Outcome::default(),
        is_broken: false,
    };
    for (place, step) in script.steps.iter().enumerate() {
        play.step = place;
        if program.is_traced && step.statement().is_none() {
            println!("{:6.1} s  {step}", started.elapsed().as_secs_f64());
        }
        let is_taken = !play.is_broken || matches!(step, Step::Check(..));
        // A reader that leaves no database is such an error, and so is a server that Holdfast has crashed.
        if is_taken && let Err(error) = play.take(step) {
            let message = format!("the step cannot be completed: {error}");
            play.report([Finding::new(FindingKind::Complaint, &message)]);
            play.is_broken = true;
        }
    }
    let mut outcome = play.outcome;
    outcome.coverage.merge(play.checker.coverage);
    Ok(outcome)
}

impl Play<'_> {
    fn take(&mut self, step: &Step) -> Result<()> {
        // A snapshot does not outlast DDL or a crash.
        if step.statement().is_none_or(Statement::is_ddl) {
            self.complete_pending_mark()?;
        }
        match step {
            Step::Sql(statement) => match self.application.run(statement)? {
                Effect::AsRehearsed => {}
                Effect::Excused(reason) => {
                    self.outcome
                        .coverage
                        .count(Tally::ExcusedStatements, reason, 1)
                }
                Effect::Harm(finding) => self.report([finding]),
            },
            Step::Run(job, mark) => {
                self.application.commit_all()?;
                self.await_jobs()?;
                self.start(*job, mark.as_ref())?;
                self.await_jobs()?;
            }
            Step::Start(job, mark) => self.start(*job, mark.as_ref())?,
            Step::Event(event) => self.take_event(*event)?,
            Step::Mark(name, Address::Before) => self.begin_pending_mark(name)?,
            Step::Mark(name, address) => self.make_mark(name, *address)?,
            Step::Check(reader, name) => self.check(*reader, name)?,
        }
        Ok(())
    }

    fn report(&mut self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            let is_alike = |known: &Finding| match finding.group {
                Some(group) => known.group == Some(group),
                None => known.symptom == finding.symptom,
            };
            if !self.outcome.findings.iter().any(is_alike) {
                let step = self.step;
                self.outcome.findings.push(Finding { step, ..finding });
            }
        }
    }

    /// Reports the complaints of a command that protects the source. Returns whether it did its work.
    fn judge(&mut self, output: &Output) -> bool {
        self.report(Finding::from_complaints(&output.complaints()));
        output.has_result()
    }

    fn take_event(&mut self, event: Event) -> Result<()> {
        match event {
            Event::AwaitWaiting => {
                self.await_edge("a backup waits", |player| player.application.is_awaited())?
            }
            Event::PauseDump => self.cluster.pause_dump()?,
            Event::AwaitDump => self.await_edge("a snapshot is taken", |player| {
                Ok(player.cluster.is_dump_waiting())
            })?,
            Event::AwaitJobs => self.await_jobs()?,
            Event::Replica(event) => {
                let replica = match self.replica.take() {
                    Some(replica) if !replica.is_promoted() => replica,
                    _ => {
                        let replica = SourceReplica::start(self.source)?;
                        self.cluster.set_replica(&replica.server)?;
                        replica
                    }
                };
                self.replica.insert(replica).take_event(event)?;
            }
            Event::Kill => {
                self.cluster.kill();
                self.checker.kill_standby()?;
            }
            Event::Crash | Event::Failover => {
                self.await_jobs()?;
                servers::restart(self.source, event)?;
                self.application.reconnect(self.source)?;
                self.checker.crash_standby()?;
            }
        }
        Ok(())
    }

    fn await_edge(&mut self, edge: &str, is_reached: impl Fn(&Self) -> Result<bool>) -> Result<()> {
        let started = Instant::now();
        while started.elapsed() < EDGE_WAIT {
            if is_reached(self)? {
                self.outcome.coverage.count(Tally::Edges, edge, 1);
                break;
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    fn start(&mut self, job: Job, name: Option<&MarkName>) -> Result<()> {
        let started = Instant::now();
        let (mark, output) = loop {
            let mark = match name {
                Some(name) => Some((name.clone(), self.read_mark(name, None)?)),
                None => None,
            };
            let output = self.cluster.submit(job)?;
            if !cluster::is_busy(&output) || started.elapsed() > cluster::PATIENCE {
                break (mark, output);
            }
            // The follower's own incremental is running, and may wait for the script's transactions.
            if started.elapsed() > TRANSACTION_WAIT {
                self.application.commit_oldest()?;
            }
            std::thread::sleep(POLL * 3);
        };
        // The follower's own backups decide how long the chain is.
        if job == Job::Compaction && output.stderr.contains("nothing to compact") {
            return Ok(());
        }
        if !self.judge(&output) {
            self.is_broken = job != Job::Compaction;
            return Ok(());
        }
        let id = output.document()["job"].as_str().map(str::to_owned);
        self.jobs.push(StartedJob {
            job,
            id: id.ok_or_else(|| format!("no job in {}", output.stdout))?,
            mark,
            commits: self.application.commits,
            statements: self.application.statements,
        });
        Ok(())
    }

    /// Waits for a command, and commits the transactions that keep it from ending.
    fn await_command(&mut self, mut command: Invocation, ends_awaited: bool) -> Result<Output> {
        let mut since = Instant::now();
        while !command.is_over()? {
            if since.elapsed() > TRANSACTION_WAIT
                || ends_awaited && self.application.is_awaited()?
            {
                self.application.commit_oldest()?;
                since = Instant::now();
            }
            std::thread::sleep(POLL * 3);
        }
        command.wait()
    }

    fn await_jobs(&mut self) -> Result<()> {
        self.cluster.resume_dump();
        for started in std::mem::take(&mut self.jobs) {
            let watch = self.cluster.watch(&started.id)?;
            let output = self.await_command(watch, true)?;
            if !self.judge(&output) {
                self.is_broken |= started.job != Job::Compaction;
            } else if started.job != Job::Compaction {
                self.end_backup(started, &output)?;
            }
        }
        Ok(())
    }

    fn end_backup(&mut self, started: StartedJob, output: &Output) -> Result<()> {
        let job = output.document();
        let field = |name: &str| {
            job[name]
                .as_str()
                .ok_or_else(|| format!("no {name} in {job}"))
        };
        let commits = self.application.commits;
        // A position is the microseconds since 1970, a dot and a counter.
        let micros = field("as_of")?.split('.').next().unwrap_or("");
        let time = Timestamp::from_micros(micros.parse()?);
        self.last_end = (commits == started.commits).then_some(QuietEnd { time, commits });
        let Some((name, mut mark)) = started.mark.filter(|_| commits <= started.commits + 1) else {
            return Ok(());
        };
        mark.is_quiet = self.application.statements == started.statements;
        if commits > started.commits {
            mark.truths.append(&mut self.read_mark(&name, None)?.truths);
        }
        // The path of an incremental has that of its chain in it.
        let path = field("path")?.trim_start_matches("incrementals/");
        let chain: Vec<_> = path.split('/').take(3).collect();
        mark.options = vec![
            format!("--subdir={}", chain.join("/")),
            format!("--as-of={time}"),
        ];
        self.marks.insert(name, mark);
        Ok(())
    }

    /// Reads the present state, unless no check needs it.
    fn read_mark(&self, name: &MarkName, address: Option<Address>) -> Result<Mark> {
        let mut readers = Vec::new();
        let mut is_needed = false;
        for step in &self.script.steps[self.step..] {
            match step {
                Step::Check(reader, own) if own == name => readers.push(*reader),
                Step::Check(Reader::Changes | Reader::Undo, _) => is_needed = true,
                _ => {}
            }
        }
        let observer = &self.application.observer;
        let mut truths = Vec::new();
        if is_needed || !readers.is_empty() {
            truths.push(Truth::read(
                self.source,
                observer,
                &readers,
                self.directory,
            )?);
        }
        self.describe_present(address, truths)
    }

    fn describe_present(&self, address: Option<Address>, truths: Vec<Truth>) -> Result<Mark> {
        Ok(Mark {
            truths,
            address,
            options: Vec::new(),
            step: self.step,
            commits: self.application.commits,
            transaction: self.application.last_transaction.clone(),
            is_quiet: true,
            time: self.application.observer.value(NOW)?,
        })
    }

    fn begin_pending_mark(&mut self, name: &MarkName) -> Result<()> {
        self.pending_mark = Some(PendingMark {
            name: name.clone(),
            mark: self.describe_present(Some(Address::Before), Vec::new())?,
            snapshot: Session::open_snapshot(self.source, DATABASE)?,
        });
        Ok(())
    }

    /// Reads the state of the pending mark. Unless just one transaction has followed, it is asked for by time.
    fn complete_pending_mark(&mut self) -> Result<()> {
        let Some(PendingMark {
            name,
            mut mark,
            snapshot,
        }) = self.pending_mark.take()
        else {
            return Ok(());
        };
        mark.truths = vec![Truth::read(self.source, &snapshot, &[], self.directory)?];
        let as_of = match &self.application.last_transaction {
            Some(next) if self.application.commits == mark.commits + 1 => {
                format!("before:{}", next.number)
            }
            _ => mark.time.clone(),
        };
        mark.options = vec![format!("--as-of={as_of}")];
        self.marks.insert(name, mark);
        Ok(())
    }

    /// Makes a mark, unless commits that the script has not planned leave its state unknown.
    fn make_mark(&mut self, name: &MarkName, address: Address) -> Result<()> {
        let mut mark = self.read_mark(name, Some(address))?;
        if matches!(address, Address::Point | Address::Latest) {
            self.cluster.resume_dump();
            let command = self.cluster.create_point(name)?;
            let output = self.await_command(command, false)?;
            if !self.judge(&output) || self.application.commits != mark.commits {
                return Ok(());
            }
        }
        let as_of = match (address, &mark.transaction, &self.last_end) {
            (Address::Point, ..) => name.clone(),
            (Address::Latest, ..) => "latest".to_owned(),
            (Address::Time | Address::Before, ..) => mark.time.clone(),
            (Address::Commit, Some(transaction), _) => format!("after:{}", transaction.number),
            (Address::Commit | Address::Lsn, ..) => self
                .application
                .observer
                .value("SELECT pg_current_wal_insert_lsn()")?,
            (Address::AfterBackup, _, Some(end)) if end.commits == mark.commits => {
                Timestamp::from_micros(end.time.as_micros() + 1).to_string()
            }
            (Address::AfterBackup, ..) => return Ok(()),
        };
        mark.options = vec![format!("--as-of={as_of}")];
        self.marks.insert(name.clone(), mark);
        Ok(())
    }

    fn check(&mut self, reader: Reader, name: &MarkName) -> Result<()> {
        self.await_jobs()?;
        let commits = self.application.commits;
        let mark = self.marks.get(name);
        let mark = mark.filter(|mark| {
            mark.commits == commits
                || mark.address != Some(Address::Latest) && reader != Reader::Standby
        });
        let mark = mark.filter(|mark| !self.is_broken || !mark.needs_log());
        let earlier = self
            .marks
            .values()
            .filter(|other| mark.is_some_and(|own| other.step < own.step));
        let before = earlier.max_by_key(|other| other.step);
        let mut bug = self.application.bug.clone();
        bug.retain(|transaction| before.is_some_and(|before| before.commits < transaction.commits));
        let findings = match (reader, mark, before) {
            (Reader::Changes | Reader::Undo, Some(after), Some(before))
                if before.commits + 1 == after.commits
                    && after.commits == commits
                    && after.transaction.is_some() =>
            {
                if reader == Reader::Undo {
                    self.application.note_unknown_change();
                }
                self.checker.check_transaction(reader, before, after)?
            }
            (Reader::Undo, Some(after), Some(before))
                if after.commits == commits && !bug.is_empty() =>
            {
                let findings = self.checker.check_bug(&bug, before, after)?;
                self.application.note_unknown_change();
                findings
            }
            (Reader::Changes | Reader::Undo, ..) | (_, None, _) => {
                self.outcome
                    .coverage
                    .count(Tally::SkippedChecks, &reader.to_string(), 1);
                return Ok(());
            }
            (_, Some(mark), _) => self.checker.check_state(reader, mark)?,
        };
        self.report(findings);
        Ok(())
    }
}
