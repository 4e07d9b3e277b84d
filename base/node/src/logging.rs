//! Logging to stderr, as text or JSON. `HOLDFAST_LOG` sets the filter (`info`,
//! `holdfast_raft=debug`), with `RUST_LOG` as the fallback.
//!
//! Some libraries log routine events repeatedly: openraft every refused vote and unresponsive peer,
//! object_store every retry, and the AWS SDK every login. Holdfast logs the consequences itself,
//! once, so they are silenced unless the filter names them. `HOLDFAST_LOG=info,object_store=info`
//! restores that library's output.

use tracing_subscriber::EnvFilter;

/// The log levels of noisy libraries, unless the filter names them.
const QUIET: [(&str, &str); 3] = [
    ("openraft", "off"),
    ("object_store", "warn"),
    ("aws_", "off"),
];

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging for this process. A second call does nothing.
pub fn init_logging(format: LogFormat, default_filter: &str) {
    let asked = ["HOLDFAST_LOG", "RUST_LOG"]
        .into_iter()
        .find_map(|name| std::env::var(name).ok().filter(|text| !text.is_empty()));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter(asked.as_deref(), default_filter))
        // Otherwise a failed write is reported with another write, which panics. The log's reader
        // may exit before this process.
        .log_internal_errors(false)
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
        .with_writer(std::io::stderr);
    // An error means that a test or an embedding program has already set up logging. Keep its
    // setup.
    let _ = match format {
        LogFormat::Text => builder.with_target(false).try_init(),
        LogFormat::Json => builder.json().try_init(),
    };
}

/// Returns the requested filter, or the default if it is absent or invalid.
fn filter(asked: Option<&str>, default_filter: &str) -> EnvFilter {
    let asked = asked.and_then(|text| EnvFilter::try_new(quieted(text)).ok());
    asked.unwrap_or_else(|| EnvFilter::new(quieted(default_filter)))
}

/// Extends a filter to silence the noisy libraries that it does not name.
fn quieted(filter: &str) -> String {
    let unnamed = QUIET.iter().filter(|(name, _)| !filter.contains(name));
    unnamed.fold(filter.to_owned(), |filter, (name, level)| {
        format!("{filter},{name}={level}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::io::{self, Write};
    use std::sync::Arc;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns what a filter logs for an election, an unreachable store and a Holdfast node.
    fn logged(asked: Option<&str>) -> String {
        let lines = Lines::default();
        let to = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(filter(asked, "info"))
            .with_writer(move || to.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::error!(target: "openraft::core::raft_core", "vote refused");
            tracing::warn!(target: "openraft::network", "peer does not answer");
            tracing::info!(target: "object_store::client::retry", "backing off");
            tracing::warn!(target: "aws_config::profile", "no base credentials");
            tracing::warn!(target: "holdfast_raft::start", "the disk is nearly full");
            tracing::debug!(target: "holdfast_raft::start", "detail");
        });
        let bytes = lines.0.lock().clone();
        String::from_utf8(bytes).expect("text")
    }

    #[test]
    fn what_libraries_repeat_is_quiet_unless_it_is_asked_for() {
        for asked in [None, Some("info"), Some("not==a filter")] {
            let text = logged(asked);
            assert!(text.contains("nearly full"), "{asked:?}: {text}");
            assert!(!text.contains("vote refused"), "{asked:?}: {text}");
            assert!(!text.contains("does not answer"), "{asked:?}: {text}");
            assert!(!text.contains("backing off"), "{asked:?}: {text}");
            assert!(!text.contains("credentials"), "{asked:?}: {text}");
        }
        let text = logged(Some("info,object_store=info"));
        assert!(text.contains("backing off") && !text.contains("vote refused"));
        let text = logged(Some("info,openraft=warn"));
        for line in ["vote refused", "does not answer", "nearly full"] {
            assert!(text.contains(line), "{text}");
        }
        let text = logged(Some("holdfast_raft=debug"));
        assert!(text.contains("detail"), "{text}");
    }
}
