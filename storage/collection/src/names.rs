//! Builds and parses the names of objects and directories.

use holdfast_types::{Epoch, Fault, JobId, LayerPath, ObjectKind, TaskId, Timestamp};
use std::fmt;
use std::str::FromStr;

/// The name of a data object under a layer's `data/`: `<job>-<task>-<epoch>-<sequence>`, and the
/// suffix of its kind: `.hfs`, `.hft` or `.hfc`.
///
/// Two leases never share a name, so a stale worker's late write cannot collide with its
/// successor's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DataName {
    /// The job that wrote it.
    pub job: JobId,
    /// The task's index in the job.
    pub task: u32,
    /// The lease under which it was written.
    pub epoch: Epoch,
    /// The object's number within the lease, counted from 0 across all kinds.
    pub sequence: u32,
    /// The kind of the object.
    pub kind: ObjectKind,
}

impl DataName {
    /// Returns the name of a lease's nth object, a span file.
    #[must_use]
    pub fn new(task: TaskId, epoch: Epoch, sequence: u32) -> Self {
        Self {
            job: task.job,
            task: task.index,
            epoch,
            sequence,
            kind: ObjectKind::Rows,
        }
    }

    /// Returns the name of a lease's nth object, a tuple file.
    #[must_use]
    pub fn tuples(task: TaskId, epoch: Epoch, sequence: u32) -> Self {
        Self {
            kind: ObjectKind::Tuples,
            ..Self::new(task, epoch, sequence)
        }
    }

    /// Returns the name of a lease's nth object, a catalog file.
    #[must_use]
    pub fn catalog(task: TaskId, epoch: Epoch, sequence: u32) -> Self {
        Self {
            kind: ObjectKind::Catalog,
            ..Self::new(task, epoch, sequence)
        }
    }

    /// Returns the name of the key index that ends with this tuple file. It has a span file's suffix,
    /// so that every release removes it with its chain. No span file has a tuple file's numbers.
    pub(crate) fn key_index(self) -> Self {
        Self {
            kind: ObjectKind::Rows,
            ..self
        }
    }

    /// Returns the tuple file with the same numbers. If a layer has that file, any other object of this
    /// name is its [key index](Self::key_index).
    pub(crate) fn indexed_file(self) -> Self {
        Self {
            kind: ObjectKind::Tuples,
            ..self
        }
    }
}

impl fmt::Display for DataName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            job,
            task,
            epoch,
            sequence,
            kind,
        } = self;
        write!(f, "{job}-{task}-{epoch}-{sequence}{}", kind.suffix())
    }
}

/// The name of a part of a file list under a layer's `parts/`: `<job>-<part>.hfp`. Its content is a
/// pure function of the ledger, so it needs no epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartName {
    /// The job that wrote it.
    pub job: JobId,
    /// The part's number within the job, counted from 0.
    pub part: u32,
}

impl fmt::Display for PartName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}.hfp", self.job, self.part)
    }
}

fn illegal(what: &str, text: &str) -> Fault {
    Fault::invalid(format!(
        "\"{}\" is not the name of a {what}",
        text.escape_debug()
    ))
}

impl FromStr for DataName {
    type Err = Fault;

    /// Parses a name. Only the canonical spelling is accepted, so leading zeros are an error.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let parse = || {
            let kinds = ObjectKind::ALL.into_iter();
            let mut forms =
                kinds.filter_map(|kind| Some((kind, text.strip_suffix(kind.suffix())?)));
            let (kind, numbers) = forms.next()?;
            let mut numbers = numbers.split('-');
            let name = Self {
                job: numbers.next()?.parse().ok()?,
                task: numbers.next()?.parse().ok()?,
                epoch: numbers.next()?.parse().ok()?,
                sequence: numbers.next()?.parse().ok()?,
                kind,
            };
            (name.to_string() == text).then_some(name)
        };
        parse().ok_or_else(|| illegal("data object", text))
    }
}

impl FromStr for PartName {
    type Err = Fault;

    /// Parses a name. Only the canonical spelling is accepted.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let parse = || {
            let (job, part) = text.strip_suffix(".hfp")?.split_once('-')?;
            let name = Self {
                job: job.parse().ok()?,
                part: part.parse().ok()?,
            };
            (name.to_string() == text).then_some(name)
        };
        parse().ok_or_else(|| illegal("part of a file list", text))
    }
}

/// Returns whether `text` matches a pattern in which `0` stands for any digit.
fn has_shape(text: &str, pattern: &str) -> bool {
    let fits = |(c, p): (u8, u8)| {
        if p == b'0' {
            c.is_ascii_digit()
        } else {
            c == p
        }
    };
    text.len() == pattern.len() && text.bytes().zip(pattern.bytes()).all(fits)
}

/// Returns whether `text` is the directory of a full: `YYYY/MM/DD-HHMMSS.ss`.
#[must_use]
pub fn is_full_subdir(text: &str) -> bool {
    has_shape(text, "0000/00/00-000000.00")
}

/// Returns whether a component of a full's directory is valid at its level: year, month, or day and
/// time.
pub(crate) fn is_full_component(level: usize, text: &str) -> bool {
    const SHAPES: [&str; 3] = ["0000", "00", "00-000000.00"];
    SHAPES
        .get(level)
        .is_some_and(|shape| has_shape(text, shape))
}

/// Returns whether a component of an incremental's directory, below its full's, is valid at its
/// level: end date, or end time and start.
pub(crate) fn is_incremental_component(level: usize, text: &str) -> bool {
    const SHAPES: [&str; 2] = ["00000000", "000000.00-00000000-000000.00"];
    SHAPES
        .get(level)
        .is_some_and(|shape| has_shape(text, shape))
}

/// Returns the end of a layer according to its directory name, to a hundredth of a second.
pub(crate) fn named_end(path: &LayerPath) -> Timestamp {
    let digits = match &path.incremental {
        None => path.full.replace(['/', '-'], ""),
        // The name contains the end, followed by the start.
        Some(own) => own.replacen(['/', '-'], "", 1),
    };
    let part = |from: usize, to: usize| digits.get(from..to).unwrap_or_default();
    let text = format!(
        "{}-{}-{}T{}:{}:{}Z",
        part(0, 4),
        part(4, 6),
        part(6, 8),
        part(8, 10),
        part(10, 12),
        part(12, 17)
    );
    text.parse().unwrap_or_default()
}

/// Encodes the byte-wise complement of `text` as hexadecimal. Among texts of equal length, the
/// greatest then sorts first.
pub(crate) fn descending(text: &str) -> String {
    text.bytes().map(|byte| format!("{:02x}", !byte)).collect()
}

/// The inverse of [`descending`].
pub(crate) fn ascending(digits: &str) -> Option<String> {
    if !digits.len().is_multiple_of(2) || !digits.is_ascii() {
        return None;
    }
    let byte = |at: usize| {
        u8::from_str_radix(digits.get(at..at + 2)?, 16)
            .ok()
            .map(|byte| !byte)
    };
    let bytes: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
    String::from_utf8(bytes?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{full_subdir, incremental_subdir};

    #[test]
    fn names_are_read_back_as_they_were_written() {
        let task = TaskId {
            job: JobId(1_763_924_880_500_001),
            index: 17,
        };
        let name = DataName::new(task, Epoch(3), 42);
        assert_eq!(name.to_string(), "1763924880500001-17-3-42.hfs");
        assert_eq!(name.to_string().parse::<DataName>().expect("legal"), name);
        let name = DataName::tuples(task, Epoch(3), 43);
        assert_eq!(name.to_string(), "1763924880500001-17-3-43.hft");
        assert_eq!(name.to_string().parse::<DataName>().expect("legal"), name);
        let name = DataName::catalog(task, Epoch(3), 44);
        assert_eq!(name.to_string(), "1763924880500001-17-3-44.hfc");
        assert_eq!(name.to_string().parse::<DataName>().expect("legal"), name);
        let part = PartName {
            job: JobId(5),
            part: 0,
        };
        assert_eq!(part.to_string().parse::<PartName>().expect("legal"), part);
    }

    #[test]
    fn a_name_has_one_spelling() {
        for text in [
            "",
            "1-2-3.hfs",
            "1-2-3-4",
            "1-2-3-4.hfp",
            "1-2-3-4.hft.hfs",
            "01-2-3-4.hfs",
            "1-2-3-4-5.hfs",
            "1-2-+3-4.hfs",
            "a-2-3-4.hfs",
        ] {
            assert!(text.parse::<DataName>().is_err(), "{text}");
        }
        for text in ["", "1.hfp", "1-2", "1-02.hfp", "1-2-3.hfp"] {
            assert!(text.parse::<PartName>().is_err(), "{text}");
        }
    }

    #[test]
    fn directories_are_told_by_their_shape() {
        let time = Timestamp::from_millis(1_790_000_000_120);
        assert!(is_full_subdir(&full_subdir(time)));
        let own = incremental_subdir(time, time);
        for (level, name) in own.split('/').enumerate() {
            assert!(is_incremental_component(level, name), "{name}");
        }
        assert!(!is_full_subdir("2022/09/19-134123.64/data"));
        assert!(!is_full_subdir("latest"));
    }

    #[test]
    fn the_newest_pointer_sorts_first() {
        let mut names = [
            "20220919-134123.640000",
            "20220919-134123.650000",
            "20230101-000000.000000",
        ]
        .map(descending);
        names.sort();
        assert_eq!(names[0], descending("20230101-000000.000000"));
    }
}
