//! Shrinks the statements of one group, by playing many candidates at once.
//!
//! Groups are independent, so each candidate becomes a group of its own in one script. The groups that
//! show the finding are the candidates that still have its cause.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::time::Instant;

use super::edits::shorten;
use super::{Shrinker, same_symptom};
use crate::Result;
use crate::group::Group;
use crate::script::{Script, Statement, Step};

/// The number of candidates in a script.
const CANDIDATES: usize = 90;

/// The number of those that have several random edits. The others have one each.
const GAMBLES: usize = 20;

/// The number of the first candidate's group, above those of any script.
const FIRST_GROUP: u32 = 1_000_000;

/// For each step of the script, the group's statement there, if the candidate has one.
type Candidate = Vec<Option<String>>;

/// Replaces or removes the statement of a step.
type Edit = (usize, Option<String>);

fn measure(candidate: &Candidate) -> usize {
    candidate.iter().flatten().map(String::len).sum()
}

fn apply(candidate: &Candidate, edits: &[Edit]) -> Candidate {
    let mut edited = candidate.clone();
    for (place, sql) in edits {
        edited[*place].clone_from(sql);
    }
    edited
}

/// Returns a script that has the candidates in the place of `group`, as groups from `first` on.
fn combine(script: &Script, group: Group, candidates: &[Candidate], first: u32) -> Script {
    let mut steps = Vec::new();
    for (place, step) in script.steps.iter().enumerate() {
        let Some(statement) = step.statement().filter(|_| step.group() == Some(group)) else {
            steps.push(step.clone());
            continue;
        };
        for (candidate, number) in candidates.iter().zip(first..) {
            let sql = candidate[place]
                .as_ref()
                .map(|sql| group.move_to(Group(number), sql));
            steps.extend(sql.map(|sql| {
                Step::Sql(Statement {
                    sql,
                    ..statement.clone()
                })
            }));
        }
    }
    script.with_steps(steps)
}

/// Returns the edits of a candidate: removals first, and the last statements first.
fn list_edits(candidate: &Candidate) -> Vec<Edit> {
    let statements = candidate.iter().enumerate().rev();
    let statements = statements.filter_map(|(place, sql)| Some((place, sql.as_ref()?)));
    let mut edits: Vec<Edit> = statements.clone().map(|(place, _)| (place, None)).collect();
    for (place, sql) in statements {
        edits.extend(
            shorten(sql)
                .into_iter()
                .map(|shorter| (place, Some(shorter))),
        );
    }
    edits
}

impl Shrinker<'_> {
    /// Returns a script with fewer and shorter statements of a group. It has not been played
    /// by itself.
    pub(super) fn shrink_group(&mut self, group: Group, deadline: Instant) -> Result<Script> {
        let of_group = |step: &Step| {
            let statement = step.statement().filter(|_| step.group() == Some(group));
            statement.map(|statement| statement.sql.clone())
        };
        let mut best: Candidate = self.script.steps.iter().map(of_group).collect();
        let mut random = StdRng::seed_from_u64(0);
        while Instant::now() < deadline {
            let mut edits = list_edits(&best);
            // Each round tries other edits of text.
            let removals = edits.iter().filter(|(_, sql)| sql.is_none()).count();
            edits[removals..].shuffle(&mut random);
            edits.truncate(CANDIDATES - GAMBLES);
            edits[removals.min(CANDIDATES - GAMBLES)..]
                .sort_by_key(|(_, sql)| sql.as_ref().map(String::len));
            let mut candidates: Vec<_> = edits.chunks(1).map(|edit| apply(&best, edit)).collect();
            for _ in 0..GAMBLES {
                let count = random.random_range(2..=edits.len().max(6) / 3);
                let some: Vec<_> = edits.sample(&mut random, count).cloned().collect();
                candidates.push(apply(&best, &some));
            }
            let places = self.play_candidates(group, &candidates)?;
            let mut good: Vec<Edit> = Vec::new();
            for edit in places.iter().filter_map(|place| edits.get(*place)) {
                if good.iter().all(|(place, _)| *place != edit.0) {
                    good.push(edit.clone());
                }
            }
            let mut failing: Vec<_> = places
                .iter()
                .map(|place| candidates[*place].clone())
                .collect();
            if good.len() > 1 {
                // Edits that keep the finding one by one may not keep it together.
                let prefixes = (2..=good.len())
                    .rev()
                    .map(|length| apply(&best, &good[..length]));
                let but_one = (0..good.len()).map(|omitted| {
                    apply(&best, &[&good[..omitted], &good[omitted + 1..]].concat())
                });
                let candidates: Vec<_> = prefixes.chain(but_one).take(CANDIDATES).collect();
                let places = self.play_candidates(group, &candidates)?;
                failing.extend(places.iter().map(|place| candidates[*place].clone()));
            }
            match failing.into_iter().min_by_key(measure) {
                Some(smallest) if measure(&smallest) < measure(&best) => best = smallest,
                _ => break,
            }
        }
        Ok(combine(&self.script, group, &[best], group.0))
    }

    /// Returns the places of the candidates that show the finding, in order.
    fn play_candidates(&mut self, group: Group, candidates: &[Candidate]) -> Result<Vec<usize>> {
        let played = self.play(&combine(&self.script, group, candidates, FIRST_GROUP));
        let findings = played.iter().flat_map(|(_, findings)| findings);
        let groups = findings
            .filter(|finding| same_symptom(finding, &self.finding))
            .filter_map(|finding| finding.group);
        let mut places = Vec::new();
        for place in groups.filter_map(|group| group.0.checked_sub(FIRST_GROUP)) {
            places.push(usize::try_from(place)?);
        }
        places.sort_unstable();
        Ok(places)
    }
}
