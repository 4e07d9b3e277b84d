//! Reads how much processor time the programs have used that this process has run.

use std::time::Duration;

/// The unit of the times in `/proc`, which is the same on all architectures that Rust supports.
const TICK: Duration = Duration::from_millis(10);

/// Returns the user and system time of the children that have ended, with that of their own children.
/// It is zero on a system without `/proc`.
pub(crate) fn measure_children() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    TICK * count_ticks_of_children(&stat).unwrap_or(0)
}

fn count_ticks_of_children(stat: &str) -> Option<u32> {
    // The process's name, in parentheses, may contain any character.
    let (_, fields) = stat.rsplit_once(") ")?;
    let times = fields.split(' ').skip(13).take(2);
    times.map(|ticks| ticks.parse::<u32>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_times_of_children_count() {
        let stat = "7 (a) b) R 1 7 7 0 -1 4194304 90 5 0 0 1000 2000 30 4 20 0 1 0";
        assert_eq!(count_ticks_of_children(stat), Some(34));
        assert_eq!(count_ticks_of_children(""), None);
    }
}
