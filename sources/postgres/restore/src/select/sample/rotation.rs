//! Chooses the rows of one sample, so that all get their turn.

/// Rows that a sample has completely or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SampleCandidate<T> {
    pub(super) rows: T,
    pub(super) bytes: u64,
}

/// The candidates that have their turn.
#[derive(Debug)]
pub(super) struct SampleTurn<T> {
    pub(super) chosen: Vec<SampleCandidate<T>>,
    /// The number of turns after which every candidate that fits the limit has had one.
    pub(super) cycle: usize,
    /// The size of the candidates that do not fit.
    pub(super) oversized_bytes: u64,
}

/// Returns the size up to which a table is loaded whole.
pub(super) fn limit_whole_tables(limit: u64) -> u64 {
    limit / 2
}

/// Chooses at most `limit` bytes. Whole tables and parts of large ones rotate separately, so that one huge table
/// does not keep the others waiting.
pub(super) fn choose_turn<T: Copy>(
    wholes: &[SampleCandidate<T>],
    parts: &[SampleCandidate<T>],
    limit: u64,
    turn: u64,
) -> SampleTurn<T> {
    let whole_limit = if parts.is_empty() {
        limit
    } else {
        sum_bytes(wholes).min(limit_whole_tables(limit))
    };
    let mut sample = SampleTurn {
        chosen: Vec::new(),
        cycle: 1,
        oversized_bytes: sum_bytes(wholes) + sum_bytes(parts),
    };
    for mut groups in [
        split_into_groups(wholes, whole_limit),
        split_into_groups(parts, limit - whole_limit),
    ] {
        sample.cycle = sample.cycle.max(groups.len());
        sample.oversized_bytes -= groups.iter().map(|group| sum_bytes(group)).sum::<u64>();
        let place = turn % groups.len() as u64;
        sample.chosen.extend(groups.swap_remove(place as usize));
    }
    sample
}

pub(super) fn sum_bytes<T>(candidates: &[SampleCandidate<T>]) -> u64 {
    candidates.iter().map(|candidate| candidate.bytes).sum()
}

/// Returns at least one group. A candidate above the limit is in none.
fn split_into_groups<T: Copy>(
    candidates: &[SampleCandidate<T>],
    limit: u64,
) -> Vec<Vec<SampleCandidate<T>>> {
    let mut groups = Vec::new();
    let mut group = Vec::new();
    let mut bytes = 0;
    for candidate in candidates
        .iter()
        .filter(|candidate| candidate.bytes <= limit)
    {
        if bytes + candidate.bytes > limit {
            groups.push(std::mem::take(&mut group));
            bytes = 0;
        }
        group.push(*candidate);
        bytes += candidate.bytes;
    }
    groups.push(group);
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_candidates(first: char, sizes: &[u64]) -> Vec<SampleCandidate<char>> {
        (first..)
            .zip(sizes)
            .map(|(rows, &bytes)| SampleCandidate { rows, bytes })
            .collect()
    }

    #[test]
    fn a_part_above_the_limit_is_counted() {
        let parts = name_candidates('a', &[11, 4, 9]);
        assert_eq!(choose_turn(&[], &parts, 10, 0).oversized_bytes, 11);
    }

    #[test]
    fn everything_that_fits_gets_a_turn_within_the_limit() {
        // Whole tables have capital letters.
        let cases: [(&[u64], &[u64], &[&str]); 6] = [
            (&[], &[], &[""]),
            (&[5, 5, 5], &[], &["AB", "C"]),
            (&[], &[4, 4, 4], &["ab", "c"]),
            (&[1, 1], &[4, 4, 4], &["ABab", "ABc"]),
            (&[5, 5], &[4, 4, 4], &["Aa", "Bb", "Ac"]),
            (&[1], &[11, 4], &["Ab"]),
        ];
        for (wholes, parts, turns) in cases {
            let wholes = name_candidates('A', wholes);
            let parts = name_candidates('a', parts);
            for (turn, expected) in (0..).zip(turns) {
                let sample = choose_turn(&wholes, &parts, 10, turn);
                let names: String = sample
                    .chosen
                    .iter()
                    .map(|candidate| candidate.rows)
                    .collect();
                assert_eq!(names, *expected);
                assert_eq!(sample.cycle, turns.len());
                assert!(sum_bytes(&sample.chosen) <= 10);
            }
        }
    }
}
