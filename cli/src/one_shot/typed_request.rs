//! What a command asks for, so that it resumes only the job of the same request.

use holdfast_client::v1;
use holdfast_types::{AsOf, Digest, Hlc, Timestamp};
use std::fmt::Debug;
use std::sync::Arc;

use crate::context::Context;

/// The file in a state directory that describes the request of its newest job.
pub(super) const FILE: &str = "request";

/// A command's request, without its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypedRequest {
    /// A digest of all but the time.
    options: String,
    /// What the time stands for at present. It changes when `latest` moves on.
    time: String,
    /// The time itself, if it is a fixed one.
    fixed_time: Option<Timestamp>,
    /// Whether the command names keys. An encrypted job continues without them.
    has_keys: bool,
}

impl TypedRequest {
    /// Describes a request that has no time.
    pub fn of(options: &dyn Debug) -> Self {
        Self {
            options: digest(options),
            time: String::new(),
            fixed_time: None,
            has_keys: false,
        }
    }

    /// Adds whether the command names keys.
    #[must_use]
    pub fn with_keys(self, has_keys: bool) -> Self {
        Self { has_keys, ..self }
    }

    /// Adds what the request's time stands for.
    #[must_use]
    pub fn as_of(self, meaning: &dyn Debug, fixed_time: Option<Timestamp>) -> Self {
        Self {
            time: digest(meaning),
            fixed_time,
            ..self
        }
    }

    /// Returns why an unfinished job is not what is asked now.
    pub(super) async fn find_difference(
        &self,
        context: &Context,
        path: String,
        job: &v1::Job,
    ) -> Option<String> {
        let disk = Arc::clone(&context.env.disk);
        // An earlier release did not write this file. Without the file, any unfinished job is
        // resumed, as in that release.
        let stored = context.env.blocking(move || disk.read(&path)).await.ok()?;
        let stored = String::from_utf8_lossy(&stored);
        let (options, rest) = stored.split_once(' ')?;
        let (time, had_keys) = rest.split_once(' ')?;
        if self.has_keys && had_keys.parse() != Ok(true) {
            return Some("it is not encrypted".to_owned());
        }
        if options != self.options {
            return Some("it has other options".to_owned());
        }
        if time == self.time {
            return None;
        }
        let Ok(AsOf::Exact(Hlc { wall, .. })) = job.data_as_of().parse() else {
            return Some("the command now means another state".to_owned());
        };
        if self.fixed_time == Some(wall) {
            return None;
        }
        Some(format!(
            "it restores the state of {wall}, and the command now means another one"
        ))
    }

    /// Records the request before its job is submitted.
    pub(super) async fn store(&self, context: &Context, path: String) {
        let disk = Arc::clone(&context.env.disk);
        let text = format!("{} {} {}", self.options, self.time, self.has_keys);
        // An error is ignored. The cluster writes to the same directory, and reports a disk that
        // cannot be written.
        let _ = context
            .env
            .blocking(move || disk.write_atomically(&path, text.as_bytes()))
            .await;
    }
}

fn digest(value: &dyn Debug) -> String {
    Digest::of(format!("{value:?}").as_bytes()).to_string()
}
