//! Plays seeds in several threads, and shrinks what they find.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::Result;
use crate::coverage::{Coverage, Tally};
use crate::finding::Finding;
use crate::generate::{Limits, generate};
use crate::play::play;
use crate::program::Program;
use crate::record::Record;
use crate::script::Script;
use crate::shrink::{keep_check, shrink};

/// What a hunt is asked to do.
#[derive(Debug)]
pub(crate) struct Hunt {
    pub(crate) program: Program,
    pub(crate) limits: Limits,
    pub(crate) seeds: RangeInclusive<u64>,
    /// After this time, no seed and no shrinking begins.
    pub(crate) duration: Option<Duration>,
    pub(crate) jobs: usize,
    pub(crate) shrinks: bool,
    /// The findings that are known.
    pub(crate) open: Vec<Record>,
    /// Where new findings are written.
    pub(crate) directory: PathBuf,
}

/// A finding that no record explains.
#[derive(Debug)]
struct NewFinding {
    /// The file of its whole script.
    path: PathBuf,
    script: Arc<Script>,
    finding: Finding,
}

enum Task {
    Seed(u64),
    Shrink(NewFinding),
}

#[derive(Debug)]
struct Progress {
    seeds: RangeInclusive<u64>,
    played: u32,
    /// The seeds that could not be played to their end, with the reason.
    failed: Vec<String>,
    coverage: Coverage,
    unshrunk: Vec<NewFinding>,
    /// The new findings that were shrunk, or that did not show again.
    recorded: Vec<Record>,
    /// The symptoms of all findings that were taken for shrinking.
    shrunk_symptoms: Vec<String>,
    /// How often each record has explained a finding.
    repeats: BTreeMap<PathBuf, usize>,
    playing_time: Duration,
    shrinking_time: Duration,
}

impl Hunt {
    /// Hunts, and prints a report. Returns whether all seeds were played without a new finding.
    pub(crate) fn run(&self) -> Result<bool> {
        let started = Instant::now();
        let progress = Mutex::new(Progress {
            seeds: self.seeds.clone(),
            played: 0,
            failed: Vec::new(),
            coverage: Coverage::default(),
            unshrunk: Vec::new(),
            recorded: Vec::new(),
            shrunk_symptoms: Vec::new(),
            repeats: BTreeMap::new(),
            playing_time: Duration::ZERO,
            shrinking_time: Duration::ZERO,
        });
        crate::run_in_threads(self.jobs, || {
            loop {
                let task = self.choose_task(&mut progress.lock(), started.elapsed());
                match task {
                    Some(Task::Seed(seed)) => self.play_seed(seed, &progress, started)?,
                    Some(Task::Shrink(new)) => self.shrink(&new, &progress)?,
                    None => return Ok(()),
                }
            }
        })?;
        Ok(self.report(&progress.into_inner()))
    }

    /// Shrinking gets up to half of the time. Symptoms take turns.
    fn choose_task(&self, progress: &mut Progress, elapsed: Duration) -> Option<Task> {
        if self.duration.is_some_and(|limit| elapsed > limit) {
            return None;
        }
        let may_shrink =
            progress.shrinking_time <= progress.playing_time || progress.seeds.is_empty();
        let turns = |new: &NewFinding| {
            let symptoms = progress.shrunk_symptoms.iter();
            let count = symptoms
                .filter(|symptom| **symptom == new.finding.symptom)
                .count();
            (count, !new.finding.is_silent())
        };
        let next = progress
            .unshrunk
            .iter()
            .enumerate()
            .min_by_key(|(_, new)| turns(new));
        if let Some((place, _)) = next.filter(|_| self.shrinks && may_shrink) {
            let new = progress.unshrunk.remove(place);
            progress.shrunk_symptoms.push(new.finding.symptom.clone());
            return Some(Task::Shrink(new));
        }
        progress.seeds.next().map(Task::Seed)
    }

    fn play_seed(
        &self,
        seed: u64,
        progress: &Mutex<Progress>,
        hunt_started: Instant,
    ) -> Result<()> {
        let started = Instant::now();
        let played = generate(seed, self.limits).and_then(|(script, mut coverage)| {
            let outcome = play(&script, &self.program)?;
            coverage.merge(outcome.coverage);
            Ok((Arc::new(script), coverage, outcome.findings))
        });
        let mut progress = progress.lock();
        progress.playing_time += started.elapsed();
        let minute = format!("{:5.1} min", hunt_started.elapsed().as_secs_f64() / 60.0);
        let (script, coverage, findings) = match played {
            Ok(played) => played,
            Err(error) => {
                println!("{minute}  seed {seed} cannot be played: {error}");
                progress.failed.push(format!("seed {seed}: {error}"));
                return Ok(());
            }
        };
        let seconds = started.elapsed().as_secs();
        println!(
            "{minute}  seed {seed}: {} tables, {seconds} s, {} findings",
            coverage.histories,
            findings.len()
        );
        progress.played += 1;
        progress.coverage.merge(coverage);
        for (finding, number) in findings.into_iter().zip(1..) {
            let mut records = self.open.iter().chain(&progress.recorded);
            if let Some(record) = records.find(|record| record.explains(&finding, &script)) {
                let path = record.path.clone();
                *progress.repeats.entry(path).or_default() += 1;
                continue;
            }
            let name = format!("{seed}-{number}");
            let record = Record::create(
                &self.directory,
                &name,
                keep_check(&script, &finding),
                &finding,
            )?;
            println!(
                "           {}: {}: {finding}",
                record.name(),
                script.steps[finding.step]
            );
            progress.unshrunk.push(NewFinding {
                path: record.path,
                script: script.clone(),
                finding,
            });
        }
        Ok(())
    }

    fn shrink(&self, new: &NewFinding, progress: &Mutex<Progress>) -> Result<()> {
        let started = Instant::now();
        let shrunk = shrink(&new.script, &new.finding, &self.program)?;
        let seconds = started.elapsed().as_secs();
        let path = new.path.display();
        let record = if let Some((script, finding)) = shrunk {
            println!(
                "           {path}: shrunk to {} steps in {seconds} s",
                script.steps.len()
            );
            Record::write(new.path.clone(), script, &finding)?
        } else {
            println!("           {path}: it did not show again");
            Record::read(&new.path)?
        };
        let mut progress = progress.lock();
        progress.shrinking_time += started.elapsed();
        let is_explained =
            |waiting: &mut NewFinding| record.explains(&waiting.finding, &waiting.script);
        let explained = progress.unshrunk.extract_if(.., is_explained).count();
        *progress.repeats.entry(record.path.clone()).or_default() += explained;
        progress.recorded.push(record);
        Ok(())
    }

    fn report(&self, progress: &Progress) -> bool {
        println!("\n{}", progress.coverage);
        let histories = progress.coverage.histories;
        let hours = progress.playing_time.as_secs_f64() / 3600.0 / self.jobs as f64;
        let rate = histories as f64 / hours;
        println!(
            "{} seeds, {histories} histories of a table, {rate:.0} in an hour of playing",
            progress.played
        );
        for record in &self.open {
            if let Some(count) = progress.repeats.get(&record.path) {
                println!("open: {}, {count} times", record.name());
            }
        }
        for record in &progress.recorded {
            let count = 1 + progress.repeats.get(&record.path).unwrap_or(&0);
            let symptom = record.symptom.as_deref().unwrap_or("");
            println!("new: {}, {count} times: {symptom}", record.path.display());
        }
        let mut unshrunk: BTreeMap<&str, Vec<&PathBuf>> = BTreeMap::new();
        for new in &progress.unshrunk {
            unshrunk
                .entry(&new.finding.symptom)
                .or_default()
                .push(&new.path);
        }
        for (symptom, names) in &unshrunk {
            println!(
                "new, not shrunk: {}, {} times: {symptom}",
                names[0].display(),
                names.len()
            );
        }
        progress
            .failed
            .iter()
            .for_each(|reason| println!("not played: {reason}"));
        let has_compared = progress.coverage.total(Tally::Comparisons) > 0;
        if !has_compared {
            println!("nothing was compared");
        }
        has_compared
            && progress.recorded.is_empty()
            && unshrunk.is_empty()
            && progress.failed.is_empty()
    }
}
