//! The resource usage of processes, as reported by Linux.

/// Ticks per second in `/proc/<pid>/stat`. Linux reports this rate to programs regardless of its
/// own timer.
const TICKS_PER_SECOND: f64 = 100.0;
/// The process name of a PostgreSQL server.
const SERVER_PROCESS: &str = "postgres";

/// The fields of `/proc/<pid>/stat`. Times include user and kernel mode.
#[derive(Debug, Clone, PartialEq)]
struct Stat {
    name: String,
    parent: u32,
    own_seconds: f64,
    /// The CPU time of reaped children and their descendants.
    reaped_seconds: f64,
}

impl Stat {
    /// Parses the file. The name is in parentheses and may contain anything. The parent is field 4,
    /// and the times are fields 14 to 17.
    fn parse(text: &str) -> Option<Self> {
        let (before, after) = text.rsplit_once(") ")?;
        let (_, name) = before.split_once('(')?;
        let mut fields = after.split_whitespace();
        let parent = fields.nth(1)?.parse().ok()?;
        let mut times = fields.skip(9);
        let mut pair = || -> Option<f64> {
            let user: f64 = times.next()?.parse().ok()?;
            let kernel: f64 = times.next()?.parse().ok()?;
            Some((user + kernel) / TICKS_PER_SECOND)
        };
        Some(Self {
            name: name.to_owned(),
            parent,
            own_seconds: pair()?,
            reaped_seconds: pair()?,
        })
    }

    fn of(process: &str) -> Option<Self> {
        Self::parse(&std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?)
    }
}

/// Returns the CPU seconds used by this process's exited children and their descendants.
pub(super) fn of_ended_children() -> Option<f64> {
    Some(Stat::of("self")?.reaped_seconds)
}

/// Returns the postmaster of the given session processes, or `None` unless they all belong to one
/// server on this machine.
pub(super) fn postmaster(sessions: &[u32]) -> Option<u32> {
    let parent = |session: &u32| {
        let stat = Stat::of(&session.to_string())?;
        (stat.name == SERVER_PROCESS).then_some(stat.parent)
    };
    let (first, rest) = sessions.split_first()?;
    let postmaster = parent(first)?;
    let is_server = Stat::of(&postmaster.to_string())?.name == SERVER_PROCESS;
    let is_one = rest
        .iter()
        .all(|session| parent(session) == Some(postmaster));
    // A single matching pid could be a coincidence.
    (is_server && is_one && !rest.is_empty()).then_some(postmaster)
}

/// Returns the CPU seconds that a server has used so far.
pub(super) fn of_server(postmaster: u32) -> Option<f64> {
    let own = Stat::of(&postmaster.to_string())?;
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    let children = processes
        .filter_map(|entry| Stat::of(entry.file_name().to_str()?))
        .filter(|stat| stat.parent == postmaster)
        .map(|stat| stat.own_seconds + stat.reaped_seconds);
    Some(own.own_seconds + own.reaped_seconds + children.sum::<f64>())
}

/// Returns the CPU seconds that one running process has used so far.
pub(super) fn of_process(process: &str) -> Option<f64> {
    Some(Stat::of(process)?.own_seconds)
}

/// Returns the peak resident memory of a process in bytes, or `None` if it has exited.
pub(super) fn peak(process: u32) -> Option<u64> {
    peak_in(&std::fs::read_to_string(format!("/proc/{process}/status")).ok()?)
}

fn peak_in(status: &str) -> Option<u64> {
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

/// Returns the one-minute load average.
pub(super) fn load() -> Option<f64> {
    let text = std::fs::read_to_string("/proc/loadavg").ok()?;
    text.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_whatever_the_process_is_called() {
        let text = "7 (a ) (b) S 42 2 3 4 5 6 7 8 9 10 150 50 1000 200 20 0";
        let stat = Stat::parse(text).expect("is read");
        assert_eq!((stat.name.as_str(), stat.parent), ("a ) (b", 42));
        assert!((stat.own_seconds - 2.0).abs() < 1e-9);
        assert!((stat.reaped_seconds - 12.0).abs() < 1e-9);
        assert_eq!(Stat::parse("7 (x) S 42 2 3"), None);
    }

    #[test]
    fn peaks_are_bytes() {
        assert_eq!(
            peak_in("VmPeak:\t 9 kB\nVmHWM:\t  2048 kB\n"),
            Some(2 << 20)
        );
        assert_eq!(peak_in("Name:\tgone\n"), None);
    }

    #[test]
    fn this_process_is_no_server() {
        let own = std::process::id();
        assert_eq!(postmaster(&[own, own]), None);
        assert_eq!(postmaster(&[]), None);
        assert!(of_ended_children().is_some_and(|seconds| seconds >= 0.0));
    }
}
