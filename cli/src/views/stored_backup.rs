//! The summary of a stored backup.

use holdfast_client::v1;
use holdfast_types::{ByteCount, Timestamp};
use serde::Serialize;

use super::values::{seconds, sheet};

/// The path prefix of an incremental.
const INCREMENTALS: &str = "incrementals/";

/// A finished backup: its type, location, size and restore command.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct StoredView {
    /// `full` or `incremental`.
    backup_type: &'static str,
    /// A directory, or the URI of a store without its secrets.
    location: String,
    stored_bytes: u64,
    seconds: f64,
    /// The restore command, quoted for a shell.
    restore_command: String,
}

impl StoredView {
    pub(crate) fn new(job: &v1::Job, location: String, restore_command: String) -> Self {
        let time = |text: &str| text.parse::<Timestamp>().unwrap_or_default();
        let took = time(&job.finished).since(time(&job.created));
        Self {
            backup_type: if job.path.starts_with(INCREMENTALS) {
                "incremental"
            } else {
                "full"
            },
            location,
            stored_bytes: job.bytes_written,
            seconds: took.0 as f64 / 1000.0,
            restore_command,
        }
    }

    pub(crate) fn text(&self) -> String {
        let size = ByteCount(self.stored_bytes);
        let text = sheet([
            (
                "backup",
                format!("{}, in {}", self.backup_type, self.location),
            ),
            ("size", size.to_string()),
            ("took", seconds(self.seconds)),
            ("restore", self.restore_command.clone()),
        ]);
        text.trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(path: &str) -> v1::Job {
        v1::Job {
            path: path.into(),
            created: "2026-11-23T19:08:00Z".into(),
            finished: "2026-11-23T19:08:03.4Z".into(),
            bytes_written: 1 << 20,
            ..v1::Job::default()
        }
    }

    #[test]
    fn a_backup_says_where_it_is_and_how_it_is_restored() {
        let restore = "holdfast restore '/backups/my shop' --to postgres://u@h/copy";
        let view = |path: &str| {
            let location = "/backups/my shop".to_owned();
            StoredView::new(&job(path), location, restore.to_owned())
        };
        assert_eq!(
            view("2026/11/23-190800.00").text(),
            "\
backup:   full, in /backups/my shop
size:     1.0 MiB
took:     3.4 s
restore:  holdfast restore '/backups/my shop' --to postgres://u@h/copy"
        );
        let next = view("incrementals/2026/11/23-190800.00/20261124/190800.00-20261123-190800.00");
        let value = serde_json::to_value(next).expect("serialises");
        assert_eq!(value["backup_type"], "incremental");
        assert_eq!(value["seconds"], 3.4);
        assert_eq!(value["restore_command"], restore);
    }
}
