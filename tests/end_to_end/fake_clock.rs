//! A clock for other processes that a test can set, through libfaketime.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// Its processes read its offset from a file once a second.
#[derive(Debug)]
pub(crate) struct FakeClock {
    file: PathBuf,
}

impl FakeClock {
    /// Creates a clock that is right.
    pub(crate) fn create(file: PathBuf) -> Self {
        let clock = Self { file };
        clock.set_offset(Duration::ZERO);
        clock
    }

    /// Puts the clock ahead of the real one.
    pub(crate) fn set_offset(&self, offset: Duration) {
        // A process must never read half of the file.
        let draft = self.file.with_extension("new");
        std::fs::write(&draft, format!("+{}\n", offset.as_secs())).expect("a file");
        std::fs::rename(draft, &self.file).expect("a new name");
    }

    /// Returns the environment variables that give a process this clock.
    pub(crate) fn list_variables(&self) -> Vec<(String, String)> {
        let library = find_library();
        let file = self.file.display().to_string();
        let variables = [
            ("LD_PRELOAD", library.as_str()),
            ("FAKETIME_TIMESTAMP_FILE", file.as_str()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("FAKETIME_CACHE_DURATION", "1"),
            ("FAKETIME_DISABLE_SHM", "1"),
            ("NO_FAKE_STAT", "1"),
        ];
        let own = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        variables.map(own).into()
    }
}

fn find_library() -> String {
    let architecture = std::env::consts::ARCH;
    let path = format!("/usr/lib/{architecture}-linux-gnu/faketime/libfaketimeMT.so.1");
    assert!(
        Path::new(&path).exists(),
        "{path} is not installed: run `cargo xtask servers`"
    );
    path
}
