//! Batches small steps into one transaction. Nearly all steps succeed, so this saves round trips.
//! If one fails, all are rerun individually to identify it.

use holdfast_postgres_schema::{Lookup, Step};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use std::collections::VecDeque;

use super::search_paths::set_path;
use super::work_database::WorkDatabase;
use holdfast_types::Fault;

/// The maximum number of steps per transaction. Their objects stay locked until it ends.
const MAX_BATCH_STEPS: usize = 50;

/// The maximum size of a table whose steps are batched.
pub(crate) const SMALL_BYTES: u64 = 1 << 20;

/// The maximum total size of the tables in a batch, so that several sessions share the work.
const MAX_BATCH_BYTES: u64 = 1 << 20;

/// The prefix of steps that create an object in a tablespace. The setting lasts for the rest of the
/// transaction.
const TABLESPACE: &str = "SET LOCAL default_tablespace";

/// Splits items into batches, preserving order. Consecutive items with the same `shared` value are
/// batched. Every other item stands alone.
pub(crate) fn in_groups<T, S: PartialEq>(
    items: impl IntoIterator<Item = T>,
    size: impl Fn(&T) -> u64,
    shared: impl Fn(&T) -> Option<S>,
) -> VecDeque<Vec<T>> {
    let mut groups: VecDeque<Vec<T>> = VecDeque::new();
    let mut last = None;
    let mut bytes = 0;
    for item in items {
        let own = shared(&item);
        bytes += size(&item);
        let fits = own.is_some() && own == last && bytes <= MAX_BATCH_BYTES;
        match groups.back_mut() {
            Some(group) if fits && group.len() < MAX_BATCH_STEPS => group.push(item),
            _ => {
                bytes = size(&item);
                groups.push_back(vec![item]);
            }
        }
        last = own;
    }
    groups
}

/// Returns the name lookup that steps must share to be batched. Returns `None` for a step on a
/// large table, or one whose result must be compared.
pub(crate) fn shared_lookup(step: &Step, bytes: u64) -> Option<Lookup> {
    (bytes <= SMALL_BYTES && step.lookup.uses.is_none()).then(|| step.lookup.clone())
}

impl WorkDatabase {
    /// Runs pending steps with the same [`shared_lookup`] and records their marks, in one
    /// transaction.
    ///
    /// Returns `false` if a step fails, or if the combined locks could block an application. No
    /// step has run in that case, and [`WorkDatabase::make`] works around the failing step or
    /// reports it.
    ///
    /// # Errors
    /// If the session is lost.
    pub(crate) async fn run_together(
        &self,
        session: &Session,
        steps: &[&Step],
    ) -> Result<bool, Fault> {
        let Some(first) = steps.first() else {
            return Ok(false);
        };
        if steps.len() < 2 || self.name.is_none() {
            return Ok(false);
        }
        let path = first.lookup.first.as_deref();
        let path = path.map_or(String::new(), set_path);
        let context = "cannot restore several objects at once";
        let marks = steps.iter();
        let marks = marks.map(|step| self.marks.statement(&step.mark, None));
        // A sequence has no tablespace of its own, and must not inherit that of the preceding
        // table.
        let statements = steps.iter().map(|step| {
            if step.sql.starts_with(TABLESPACE) {
                step.sql.clone()
            } else {
                format!("{TABLESPACE} = '';\n{}", step.sql)
            }
        });
        let sql: Vec<String> = marks.chain(statements).collect();
        let unit = session.unit();
        // A syntax error would keep all statements of its message from running.
        run(session, context, unit.begin).await?;
        let sql = format!("{path}{}\n{}", sql.join("\n"), unit.commit);
        match run(session, context, &sql).await {
            Ok(()) => Ok(true),
            Err(fault) => {
                tracing::debug!(%fault, "objects are restored one by one");
                run(session, context, unit.rollback).await.map(|()| false)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_things_go_together() {
        let large = SMALL_BYTES + 1;
        let small = |bytes: &u64| (*bytes <= SMALL_BYTES).then_some(());
        let groups = in_groups([large, large, 1, 2, large, 3, 4], |bytes| *bytes, small);
        let expected = [
            vec![large],
            vec![large],
            vec![1, 2],
            vec![large],
            vec![3, 4],
        ];
        assert_eq!(groups, expected);
        let many = in_groups(0..(MAX_BATCH_STEPS as u64 + 1), |bytes| *bytes, small);
        assert_eq!(many.len(), 2);
        let heavy = in_groups([MAX_BATCH_BYTES / 4; 9], |bytes| *bytes, small);
        assert_eq!(heavy.iter().map(Vec::len).collect::<Vec<_>>(), [4, 4, 1]);
    }

    #[test]
    fn steps_go_together_if_they_look_for_names_in_the_same_places() {
        let under = |path: &str| Step {
            lookup: Lookup::under(Some(&path.to_owned())),
            ..Step::default()
        };
        let mut compared = under("a");
        compared.lookup.uses = Lookup::of_check(None, Default::default()).uses;
        let steps = [under("a"), under("a"), under("b"), compared, under("a")];
        let groups = in_groups(&steps, |_| 0, |step| shared_lookup(step, 0));
        let sizes: Vec<usize> = groups.iter().map(Vec::len).collect();
        assert_eq!(sizes, [2, 1, 1, 1]);
        assert_eq!(shared_lookup(&steps[0], SMALL_BYTES + 1), None);
    }
}
