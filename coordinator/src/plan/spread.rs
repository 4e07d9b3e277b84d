//! Chooses which spans of a restore are loaded first.

use holdfast_ledger::ReadyTask;
use holdfast_types::RelationId;
use std::collections::BTreeMap;

/// The number of a member's relations that are loaded at once, as long as that keeps all streams
/// busy. For each of them, the worker keeps the changes from later layers on its disk.
const RELATIONS: usize = 4;

/// Chooses `limit` of a member's ready spans: the next spans of the relations with the fewest
/// leased spans. `leased` is the number of leased spans per relation.
///
/// If several streams load one table, they extend it in turns and its rows are stored in a new
/// order. PostgreSQL's planner then rates an index as far more expensive than before.
pub(crate) fn spread(
    ready: Vec<ReadyTask>,
    mut leased: BTreeMap<RelationId, usize>,
    limit: usize,
) -> Vec<ReadyTask> {
    let mut ranked: Vec<(usize, ReadyTask)> = ready
        .into_iter()
        .map(|task| {
            let Some(relation) = task.relation else {
                return (0, task);
            };
            let is_next = leased.len() < RELATIONS || leased.contains_key(&relation);
            if !is_next {
                return (usize::MAX, task);
            }
            let spans = leased.entry(relation).or_default();
            *spans += 1;
            (*spans, task)
        })
        .collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    let chosen = ranked.into_iter().take(limit);
    chosen.map(|(_, task)| task).collect()
}

#[cfg(test)]
mod tests {
    use super::spread;
    use holdfast_ledger::ReadyTask;
    use holdfast_types::{JobId, RelationId, TaskId};
    use std::collections::BTreeMap;

    /// Returns spans of these relations, numbered from 0.
    fn spans(relations: &[u64]) -> Vec<ReadyTask> {
        (0..)
            .zip(relations)
            .map(|(index, relation)| ReadyTask {
                task: TaskId {
                    job: JobId(1),
                    index,
                },
                member: Some(0),
                relation: Some(RelationId(*relation)),
                backoff_until: None,
            })
            .collect()
    }

    fn chosen(relations: &[u64], leased: &[u64], limit: usize) -> Vec<u32> {
        let mut counts = BTreeMap::new();
        for relation in leased {
            *counts.entry(RelationId(*relation)).or_default() += 1;
        }
        let tasks = spread(spans(relations), counts, limit);
        tasks.iter().map(|task| task.task.index).collect()
    }

    #[test]
    fn each_table_is_loaded_by_one_stream_while_there_are_others() {
        assert_eq!(chosen(&[1, 1, 1, 2, 2, 3], &[], 3), [0, 3, 5]);
        assert_eq!(chosen(&[1, 1, 2, 2, 3], &[2, 3], 1), [0]);
        assert_eq!(chosen(&[1, 1, 2, 2], &[1], 1), [2]);
        assert_eq!(chosen(&[1, 1, 1, 2, 2, 2], &[1, 1, 2], 3), [3, 0, 4]);
    }

    #[test]
    fn no_stream_is_idle_where_there_are_few_tables() {
        assert_eq!(chosen(&[1, 1, 1, 2], &[], 4), [0, 3, 1, 2]);
        assert_eq!(chosen(&[1, 1], &[1], 2), [0, 1]);
    }

    #[test]
    fn few_tables_are_begun_before_others_are_done() {
        let relations: Vec<u64> = (0..10).flat_map(|relation| [relation; 2]).collect();
        let chosen = chosen(&relations, &[], 6);
        assert_eq!(chosen, [0, 2, 4, 6, 1, 3]);
    }
}
