//! The references that a fleet file has instead of secrets.

use holdfast_env::{Env, decode_text};
use holdfast_types::{Fault, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use crate::text_file::{read_line, read_passphrase, read_settings};

const COMMAND_DEADLINE: Duration = Duration::from_secs(60);

/// The error must not repeat the value, which may be the secret itself.
const EXPECTED: &str = r#"a secret is never written into this file: write { file = "PATH" }, { env = "VARIABLE" } or { command = "PROGRAM ARGUMENTS" }"#;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "toml::Value")]
pub(super) enum SecretReference {
    File(String),
    Env(String),
    Command(String),
}

impl TryFrom<toml::Value> for SecretReference {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        let entries: Vec<_> = value.as_table().into_iter().flatten().collect();
        let [(kind, toml::Value::String(text))] = entries.as_slice() else {
            return Err(EXPECTED);
        };
        match kind.as_str() {
            "file" => Ok(Self::File(text.clone())),
            "env" => Ok(Self::Env(text.clone())),
            "command" => Ok(Self::Command(text.clone())),
            _ => Err(EXPECTED),
        }
    }
}

/// A setting that is only sometimes secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a text in quotes, or a reference to a file, env or command"
)]
pub(super) enum TextOrSecret {
    Text(String),
    Secret(SecretReference),
}

/// How much of a file is the secret.
#[derive(Clone, Copy)]
pub(super) enum SecretForm {
    Line,
    /// As `--passphrase-file` reads it, so that a restore with that flag gets the same key.
    Passphrase,
    Whole,
}

/// Follows references.
pub(super) struct SecretReader<'a> {
    env: &'a Env,
    /// The directory of the fleet file.
    directory: PathBuf,
    /// A command runs once, however many entries have it from the defaults.
    outputs: BTreeMap<String, Result<Secret, Fault>>,
}

impl<'a> SecretReader<'a> {
    pub(super) fn new(env: &'a Env, directory: PathBuf) -> Self {
        Self {
            env,
            directory,
            outputs: BTreeMap::new(),
        }
    }

    /// Returns an empty text if there is no reference.
    pub(super) async fn read(
        &mut self,
        reference: Option<&SecretReference>,
        form: SecretForm,
    ) -> Result<String, Fault> {
        let (text, origin) = match reference {
            None => return Ok(String::new()),
            Some(SecretReference::File(path)) => return self.read_file(path, form).await,
            Some(SecretReference::Env(name)) => (
                std::env::var(name).unwrap_or_default(),
                format!("the variable {name}"),
            ),
            Some(SecretReference::Command(line)) => (
                self.run_once(line).await?,
                format!("the output of `{line}`"),
            ),
        };
        let secret = match form {
            SecretForm::Line | SecretForm::Passphrase => text.lines().next().unwrap_or_default(),
            SecretForm::Whole => &text,
        };
        if secret.is_empty() {
            return Err(Fault::invalid(format!("{origin} is missing or empty")));
        }
        Ok(secret.to_owned())
    }

    pub(super) async fn read_text(&mut self, setting: &TextOrSecret) -> Result<String, Fault> {
        match setting {
            TextOrSecret::Text(text) => refuse_secret_parameters(text).map(|()| text.clone()),
            TextOrSecret::Secret(reference) => self.read(Some(reference), SecretForm::Line).await,
        }
    }

    /// Returns the path of a file that the fleet file names.
    pub(super) fn locate(&self, path: &str) -> String {
        let path = match path.strip_prefix("~/").zip(std::env::home_dir()) {
            Some((rest, home)) => home.join(rest),
            None => self.directory.join(path),
        };
        path.to_string_lossy().into_owned()
    }

    async fn read_file(&self, path: &str, form: SecretForm) -> Result<String, Fault> {
        let path = self.locate(path);
        match form {
            SecretForm::Line => read_line(self.env, &path, "secret").await,
            SecretForm::Passphrase => read_passphrase(self.env, &path, true).await,
            SecretForm::Whole => decode_text(&path, read_settings(&path, &path)?),
        }
    }

    async fn run_once(&mut self, line: &str) -> Result<String, Fault> {
        let output = match self.outputs.get(line) {
            Some(known) => known.clone(),
            None => self.run(line).await,
        };
        self.outputs.insert(line.to_owned(), output.clone());
        Ok(output?.expose().to_owned())
    }

    async fn run(&self, line: &str) -> Result<Secret, Fault> {
        let fail = |why: String| Fault::invalid(format!("the command `{line}` {why}"));
        let words = shlex::split(line).unwrap_or_default();
        let Some((program, arguments)) = words.split_first() else {
            return Err(fail("is empty, or has an unclosed quote".to_owned()));
        };
        if arguments.iter().any(|word| word == "|") {
            return Err(
                fail("has a pipe, and runs without a shell".to_owned()).hint("write sh -c '…'")
            );
        }
        let mut command = tokio::process::Command::new(program);
        command
            .args(arguments)
            .current_dir(&self.directory)
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let running = async { command.spawn()?.wait_with_output().await };
        let output = tokio::time::timeout(COMMAND_DEADLINE, running)
            .await
            .map_err(|_| fail("has not ended within a minute".to_owned()))?
            .map_err(|error| fail(format!("cannot be started: {error}")))?;
        if !output.status.success() {
            return Err(fail(format!("has failed with {}", output.status)));
        }
        decode_text(line, output.stdout).map(Secret::new)
    }
}

/// Refuses a URI that has a credential among its parameters.
pub(super) fn refuse_secret_parameters(uri: &str) -> Result<(), Fault> {
    const SECRET_WORDS: [&str; 5] = ["SECRET", "TOKEN", "CREDENTIALS", "ACCOUNT_KEY", "PASSWORD"];
    let parameters = uri.split_once('?').map_or("", |(_, parameters)| parameters);
    for (name, _) in parameters
        .split('&')
        .filter_map(|pair| pair.split_once('='))
    {
        if SECRET_WORDS
            .iter()
            .any(|word| name.to_uppercase().contains(word))
        {
            return Err(Fault::invalid(format!("a URI has the secret parameter {name}"))
                .hint(r#"put the whole URI into a file, and write { file = "PATH" } under [stores.NAME] or for kms"#));
        }
    }
    Ok(())
}
