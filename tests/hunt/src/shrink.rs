//! Shrinks a script to the few lines that a finding needs.

mod batch;
mod edits;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::Result;
use crate::finding::Finding;
use crate::group::Group;
use crate::play::play;
use crate::program::Program;
use crate::rehearsal::rehearse;
use crate::script::{Address, Job, Script, Setup, Statement, Step};

/// How long a finding is shrunk. The last play may end after that.
const BUDGET: Duration = Duration::from_secs(270);

/// Something that a script may do without.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Cut {
    Group(Group),
    /// The step at this place.
    Step(usize),
    /// The steps that begin, end or divide the transaction that begins at this place.
    Transaction(usize),
    /// The job that starts at this place runs to its end at once.
    Concurrency(usize),
    /// The check is for the first mark, and the steps after that go.
    LaterMarks,
    Release,
    Language,
    DatabaseOptions,
    Role,
    SmallBytes,
    Publication,
    Follower,
}

struct Shrinker<'a> {
    program: &'a Program,
    /// The smallest script that has shown the finding.
    script: Script,
    finding: Finding,
    deadline: Instant,
}

/// Returns a script with only the check that showed a finding.
pub(crate) fn keep_check(script: &Script, finding: &Finding) -> Script {
    let steps = script.steps[..=finding.step].iter().enumerate();
    let kept =
        steps.filter(|(place, step)| !matches!(step, Step::Check(..)) || *place == finding.step);
    script.with_steps(kept.map(|(_, step)| step.clone()))
}

/// Returns a smaller script with its finding, or nothing if the finding does not show again.
pub(crate) fn shrink(
    script: &Script,
    finding: &Finding,
    program: &Program,
) -> Result<Option<(Script, Finding)>> {
    let mut shrinker = Shrinker {
        program,
        script: keep_check(script, finding),
        finding: finding.clone(),
        deadline: Instant::now() + BUDGET,
    };
    if !shrinker.drop_groups() {
        return Ok(None);
    }
    shrinker.cut(list_first_cuts);
    // Each part of the work leaves time for the next, and each may make more of the others possible.
    for share in [0.3, 1.0] {
        let before = shrinker.script.clone();
        shrinker.shrink_statements(share)?;
        shrinker.cut(list_general_cuts);
        if shrinker.script == before {
            break;
        }
    }
    Ok(Some((shrinker.script, shrinker.finding)))
}

fn same_symptom(one: &Finding, other: &Finding) -> bool {
    one.symptom == other.symptom
}

impl Shrinker<'_> {
    fn has_time(&self) -> bool {
        Instant::now() < self.deadline
    }

    /// Returns a script as it was rehearsed, with its findings. A cut can make a script unplayable.
    fn play(&self, script: &Script) -> Option<(Script, Vec<Finding>)> {
        let script = rehearse(script).ok()?;
        let outcome = play(&script, self.program).ok()?;
        Some((script, outcome.findings))
    }

    /// Takes a script as the smallest, if it shows the finding.
    fn accept(&mut self, script: &Script) -> bool {
        let Some((script, findings)) = self.play(script) else {
            return false;
        };
        let alike = findings
            .into_iter()
            .filter(|finding| same_symptom(finding, &self.finding));
        let Some(finding) = alike.min_by_key(|finding| finding.group != self.finding.group) else {
            return false;
        };
        self.script = script;
        self.finding = finding;
        true
    }

    /// Shrinks the statements of groups, in at most a share of the remaining time.
    fn shrink_statements(&mut self, share: f64) -> Result<()> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let deadline = Instant::now() + remaining.mul_f64(share);
        let mut shrunk = None;
        if let Some(group) = self.finding.group {
            let smaller = self.shrink_group(group, deadline)?;
            shrunk = (smaller == self.script || self.accept(&smaller)).then_some(group);
        }
        self.cut(|script| {
            list_steps(script, |step| {
                step.group().is_some_and(|group| Some(group) != shrunk)
            })
        });
        Ok(())
    }

    /// Leaves out the groups that the finding does not need. Returns whether it shows again at all.
    fn drop_groups(&mut self) -> bool {
        let whole = self.script.clone();
        let mut groups: Vec<_> = whole.groups().into_iter().collect();
        // A finding may need any other group too, for example one whose DDL starts a backup.
        groups.sort_by_key(|group| Some(*group) != self.finding.group);
        let counts = [1, 4, 16].into_iter().filter(|count| *count < groups.len());
        let mut scripts = counts
            .chain([groups.len()])
            .map(|count| whole.keep_groups(&groups[..count].iter().copied().collect()));
        if !scripts.any(|script| self.accept(&script)) {
            return false;
        }
        let own = self.finding.group;
        self.cut(|script| {
            script
                .groups()
                .into_iter()
                .filter(|group| Some(*group) != own)
                .map(Cut::Group)
                .collect()
        });
        true
    }

    /// Makes as many cuts as the finding survives. It tries all at once, and halves those that fail.
    fn cut(&mut self, list: impl Fn(&Script) -> Vec<Cut>) {
        let whole = self.script.clone();
        let mut made = Vec::new();
        let mut pending = vec![list(&whole)];
        while let Some(mut cuts) = pending.pop().filter(|_| self.has_time()) {
            let script = apply(&whole, &[&made[..], &cuts].concat());
            if cuts.is_empty() || is_complete(&script) && self.accept(&script) {
                made.append(&mut cuts);
            } else if cuts.len() > 1 {
                pending.push(cuts.split_off(cuts.len() / 2));
                pending.push(cuts);
            }
        }
    }
}

/// Whether a script begins with a full backup, and has its marks. Otherwise it is not worth a play.
fn is_complete(script: &Script) -> bool {
    let mut steps = script.steps.iter();
    let first = steps.find(|step| !matches!(step, Step::Sql(_) | Step::Event(_)));
    let mut checked = script.steps.iter().filter_map(Step::checked_mark);
    matches!(
        first,
        Some(Step::Run(Job::Full, _) | Step::Start(Job::Full, _))
    ) && checked.all(|mark| script.steps.iter().any(|step| step.mark() == Some(mark)))
}

fn list_steps(script: &Script, is_listed: impl Fn(&Step) -> bool) -> Vec<Cut> {
    let steps = script.steps.iter().enumerate().rev();
    steps
        .filter(|(_, step)| is_listed(step))
        .map(|(place, _)| Cut::Step(place))
        .collect()
}

/// Lists the cuts that concern no group. Those that a finding rarely needs come first.
fn list_general_cuts(script: &Script) -> Vec<Cut> {
    let is_general = |step: &Step| {
        let is_statement = step
            .statement()
            .is_some_and(|statement| !statement.controls_transaction());
        is_statement && step.group().is_none() && !takes_number(step)
    };
    let mut cuts = list_steps(script, |step| {
        is_general(step) || matches!(step, Step::Event(_))
    });
    let begins = script.steps.iter().enumerate();
    let begins =
        begins.filter(|(_, step)| step.statement().is_some_and(Statement::begins_transaction));
    cuts.extend(begins.map(|(place, _)| Cut::Transaction(place)));
    let setup = [
        Cut::Language,
        Cut::DatabaseOptions,
        Cut::Role,
        Cut::SmallBytes,
        Cut::Publication,
        Cut::Release,
        Cut::Follower,
    ];
    cuts.extend(
        setup
            .into_iter()
            .filter(|cut| apply(script, std::slice::from_ref(cut)) != *script),
    );
    let starts = script.steps.iter().enumerate();
    let starts = starts.filter(|(_, step)| matches!(step, Step::Start(..)));
    cuts.extend(starts.map(|(place, _)| Cut::Concurrency(place)));
    let checked: BTreeSet<_> = script.steps.iter().filter_map(Step::checked_mark).collect();
    cuts.extend(list_steps(script, |step| {
        let is_checked = step.mark().is_some_and(|mark| checked.contains(mark));
        matches!(step, Step::Run(..) | Step::Start(..) | Step::Mark(..)) && !is_checked
    }));
    cuts
}

fn list_first_cuts(script: &Script) -> Vec<Cut> {
    let marks = script.steps.iter().filter_map(Step::mark);
    if marks.count() > 1 {
        vec![Cut::LaterMarks]
    } else {
        Vec::new()
    }
}

/// Returns the steps up to the first mark, and the check for that mark.
fn check_first_mark(steps: &[Step]) -> Option<Vec<Step>> {
    let Step::Check(reader, _) = steps.last()? else {
        return None;
    };
    let place = steps.iter().position(|step| step.mark().is_some())?;
    let check = Step::Check(*reader, steps[place].mark()?.clone());
    Some([&steps[..=place], &[check]].concat())
}

fn takes_number(step: &Step) -> bool {
    step.statement()
        .is_some_and(|statement| statement.sql == Statement::TAKE_NUMBER)
}

fn apply(script: &Script, cuts: &[Cut]) -> Script {
    let mut smaller = script.with_steps([]);
    let mut dissolved = BTreeSet::new();
    for (place, step) in script.steps.iter().enumerate() {
        let mut step = step.clone();
        let mut is_cut = cuts.contains(&Cut::Step(place));
        is_cut |= step
            .group()
            .is_some_and(|group| cuts.contains(&Cut::Group(group)));
        is_cut |= cuts.contains(&Cut::Follower)
            && matches!(step, Step::Mark(_, Address::Point | Address::Latest));
        if let Step::Start(job, mark) = &step
            && cuts.contains(&Cut::Concurrency(place))
        {
            step = Step::Run(*job, mark.clone());
        }
        let is_idle = takes_number(&step);
        if let Step::Sql(statement) = &mut step {
            if cuts.contains(&Cut::Transaction(place)) {
                dissolved.insert(statement.session);
            }
            if dissolved.contains(&statement.session) {
                is_cut |= statement.controls_transaction() || is_idle;
                if statement.ends_transaction() {
                    dissolved.remove(&statement.session);
                }
                statement.session = 0;
            }
        }
        smaller.steps.extend((!is_cut).then_some(step));
    }
    let setup = &mut smaller.setup;
    for cut in cuts {
        match cut {
            Cut::Release => setup.release = None,
            Cut::Language => setup.language = None,
            Cut::DatabaseOptions => setup.database_options = None,
            Cut::Role => setup.role = None,
            Cut::SmallBytes => setup.small_bytes = None,
            Cut::Publication => setup
                .backup_options
                .retain(|option| option != Setup::PUBLICATION),
            Cut::Follower => setup
                .backup_options
                .retain(|option| option == Setup::PUBLICATION),
            Cut::LaterMarks => {
                smaller.steps = check_first_mark(&smaller.steps).unwrap_or(smaller.steps)
            }
            Cut::Group(_) | Cut::Step(_) | Cut::Transaction(_) | Cut::Concurrency(_) => {}
        }
    }
    smaller
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_statements_of_a_transaction_outlive_it() {
        let script: Script = "role reader\n1: BEGIN\n1: SELECT pg_current_xact_id()\n1: TRUNCATE g1_a.t\n1: COMMIT\n1: BEGIN\nkill"
            .parse()
            .expect("a script");
        let smaller = apply(&script, &[Cut::Transaction(0), Cut::Role, Cut::Step(5)]);
        assert_eq!(smaller.to_string(), "TRUNCATE g1_a.t\n1: BEGIN\n");
    }
}
