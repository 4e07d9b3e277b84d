//! `holdfast cluster-key`: changes the key file in three steps, each only when the cluster is
//! ready.

use holdfast_client::{ControlApi, v1};
use holdfast_env::Disk;
use holdfast_node::{KeyFile, KeyState};
use holdfast_types::{Fault, count_of};
use serde::Serialize;
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::sync::Arc;

use crate::args::{ClusterKeyArgs, ClusterKeyCommand};
use crate::context::Context;
use crate::exit::Exit;
use crate::output::Table;
use crate::roles::read_key;

/// The most processes or jobs that a message names.
const MAX_NAMED: usize = 5;

#[derive(Serialize)]
struct KeyView {
    id: String,
    state: &'static str,
}

#[derive(Serialize)]
struct KeyFileView {
    key_file: String,
    revision: u32,
    keys: Vec<KeyView>,
    /// The keys that the cluster reports. Only `cluster-key status` shows this field.
    #[serde(flatten)]
    cluster: Option<v1::ClusterKeys>,
    /// `copy`, `fetch`, `wait`, `promote`, `drop` or `none`.
    next_step: &'static str,
    advice: String,
}

/// What the operator does next.
#[derive(Debug, PartialEq, Eq)]
enum NextStep {
    /// The named process has a later revision of the key file.
    Fetch(String),
    /// These processes have another file, or do not report theirs.
    Copy(Vec<String>),
    Promote,
    /// An old key is still in use. The text says what needs the key.
    Wait(String),
    Drop,
    None,
}

pub(super) async fn run(context: &Context, arguments: ClusterKeyArgs) -> Result<Exit, Fault> {
    let ClusterKeyArgs { key_file, command } = arguments;
    let path = key_file.as_deref().ok_or_else(|| {
        Fault::invalid("no cluster key file is named")
            .hint("name it with --key-file or HOLDFAST_KEY_FILE")
    })?;
    let before = read_key(&context.env, path).await?.file();
    let mut file = before.clone();
    let force = match command {
        ClusterKeyCommand::Status => {
            let cluster = fetch_keys(context).await?;
            let step = NextStep::next(&file, &cluster);
            return Ok(show(context, path, &file, Some(cluster), &step));
        }
        ClusterKeyCommand::Add { force } => file.add(context.env.entropy.as_ref()).map(|()| force),
        ClusterKeyCommand::Promote { force } => file.promote().map(|()| force),
        ClusterKeyCommand::Remove { force } => file.drop_old().map(|()| force),
    }?;
    let is_drop = matches!(command, ClusterKeyCommand::Remove { .. });
    let cluster = fetch_keys(context).await;
    match cluster.and_then(|cluster| check_ready(&before, &cluster, is_drop, path)) {
        Ok(()) => {}
        // Even --force never removes a key that may be needed.
        Err(fault) if !force || is_drop && !before.has(KeyState::Old) => return Err(fault),
        Err(fault) => {
            let warning = format!("forced, although {}", fault.message);
            context.output.warning(&warning);
            if is_drop {
                file = before;
                file.retire_old();
            }
        }
    }
    let disk = Arc::clone(&context.env.disk);
    let target = path.to_owned();
    let text = file.text();
    let writing = context
        .env
        .blocking(move || replace(disk.as_ref(), &target, &text));
    writing.await.map_err(|error| {
        let message = format!("cannot write the cluster key file {path}: {error}");
        Fault::unavailable(message)
            .hint("run this as the file's owner or as root, or on a copy of the file")
    })?;
    Ok(show(
        context,
        path,
        &file,
        None,
        &NextStep::Copy(Vec::new()),
    ))
}

async fn fetch_keys(context: &Context) -> Result<v1::ClusterKeys, Fault> {
    let status = context.client()?.cluster_status().await?;
    status.cluster_keys.ok_or_else(|| {
        Fault::unavailable("no leader has reported the keys").hint("try again in a few seconds")
    })
}

/// Requires that every process has this file, and for `drop` that nothing needs an old key.
fn check_ready(
    file: &KeyFile,
    cluster: &v1::ClusterKeys,
    is_drop: bool,
    path: &str,
) -> Result<(), Fault> {
    let step = match (NextStep::next(file, cluster), old_needs(file, cluster)) {
        (step @ (NextStep::Fetch(_) | NextStep::Copy(_)), _) => step,
        (_, Some(needs)) if is_drop => NextStep::Wait(needs),
        _ => return Ok(()),
    };
    let hint = match (is_drop, file.has(KeyState::Old)) {
        (true, true) => {
            "--force locks out the holders of the old key now, and keeps that key only for decrypting"
        }
        (true, false) => "the retired key no longer grants access, so it is safe to wait",
        (false, _) => "`holdfast cluster-key status` shows each process; --force skips this check",
    };
    Err(Fault::precondition(step.advice(path)).hint(hint))
}

/// Describes what still needs the old and retired keys of the file.
fn old_needs(file: &KeyFile, cluster: &v1::ClusterKeys) -> Option<String> {
    let keys = file.keys();
    let is_old = |id: &str| keys.iter().any(|key| key.0 >= KeyState::Old && key.1 == id);
    let needs = cluster.needs.iter().filter(|need| is_old(&need.key));
    let needs: Vec<String> = needs.map(describe).collect();
    (!needs.is_empty()).then(|| needs.join("; "))
}

fn describe(need: &v1::KeyNeed) -> String {
    let secrets = (need.secrets > 0).then(|| count_of(need.secrets, "stored secret"));
    let jobs = need.jobs.iter().map(|job| format!("job {job}"));
    let users = some_of(&secrets.into_iter().chain(jobs).collect::<Vec<_>>());
    match need.key.as_str() {
        "" => format!("a key that the leader lacks is needed by {users}"),
        key => format!("key {key} is needed by {users}"),
    }
}

fn some_of(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

impl NextStep {
    fn next(file: &KeyFile, cluster: &v1::ClusterKeys) -> Self {
        let own = v1::KeyFile {
            revision: file.revision(),
            keys: file.trusted_ids(),
        };
        let mut others = Vec::new();
        for v1::ProcessKeys { process, file } in &cluster.processes {
            match file {
                Some(file) if file.revision > own.revision => return Self::Fetch(process.clone()),
                Some(file) if *file == own => {}
                _ => others.push(process.clone()),
            }
        }
        match old_needs(file, cluster) {
            _ if !others.is_empty() => Self::Copy(others),
            _ if file.has(KeyState::Next) => Self::Promote,
            Some(needs) => Self::Wait(needs),
            None if file.keys().len() > 1 => Self::Drop,
            None => Self::None,
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Fetch(_) => "fetch",
            Self::Copy(_) => "copy",
            Self::Promote => "promote",
            Self::Wait(_) => "wait",
            Self::Drop => "drop",
            Self::None => "none",
        }
    }

    fn advice(&self, path: &str) -> String {
        match self {
            Self::Fetch(process) => format!("{path} is out of date: use the key file of {process}"),
            Self::Copy(processes) if processes.is_empty() => format!(
                "copy {path} to every machine that has the key, then run `holdfast cluster-key status`"
            ),
            Self::Copy(processes) => format!(
                "{path} has not reached {}: copy it there and allow a few seconds, but never \
                 overwrite a file whose last line has a higher revision",
                some_of(processes)
            ),
            Self::Promote => "give clients that have a CA file the new one (`holdfast cert \
                show-ca`), then run `holdfast cluster-key promote`"
                .to_owned(),
            Self::Wait(needs) => {
                format!(
                    "{needs}: secrets are resealed within seconds; a job must end or be cancelled"
                )
            }
            Self::Drop => "run `holdfast cluster-key remove`".to_owned(),
            Self::None => "none; `holdfast cluster-key add` begins a change of the key".to_owned(),
        }
    }
}

fn show(
    context: &Context,
    path: &str,
    file: &KeyFile,
    cluster: Option<v1::ClusterKeys>,
    step: &NextStep,
) -> Exit {
    let keys = file.keys().into_iter().map(|(state, id)| KeyView {
        id,
        state: state.name(),
    });
    let view = KeyFileView {
        key_file: path.to_owned(),
        revision: file.revision(),
        keys: keys.collect(),
        cluster,
        next_step: step.name(),
        advice: step.advice(path),
    };
    context.output.result(&view, || view.text());
    Exit::Ok
}

impl KeyFileView {
    fn text(&self) -> String {
        let keys = self.keys.iter();
        let keys: Vec<_> = keys
            .map(|key| format!("{} {}", key.state, key.id))
            .collect();
        let path = &self.key_file;
        let revision = self.revision;
        let mut lines = vec![format!("{path}, revision {revision}: {}", keys.join(", "))];
        if let Some(cluster) = &self.cluster {
            let mut table = Table::new(&["process", "revision", "current", "also trusts"]);
            for v1::ProcessKeys { process, file } in &cluster.processes {
                let keys = file.as_ref().and_then(|file| file.keys.split_first());
                table.row([
                    process.clone(),
                    file.as_ref()
                        .map_or("no answer".to_owned(), |file| file.revision.to_string()),
                    keys.map(|key| key.0.clone()).unwrap_or_default(),
                    keys.map(|key| key.1.join(", ")).unwrap_or_default(),
                ]);
            }
            lines.push(format!("\n{table}\n"));
            for need in &cluster.needs {
                lines.push(if self.keys.iter().any(|key| key.id == need.key) {
                    describe(need)
                } else {
                    format!("{}: find a key file that has it", describe(need))
                });
            }
        }
        lines.push(format!("next step: {}", self.advice));
        lines.join("\n")
    }
}

/// Replaces a file atomically. It keeps the owner and the mode, so that a service can still read
/// what root has changed, and it follows a symbolic link.
fn replace(disk: &dyn Disk, path: &str, text: &str) -> io::Result<()> {
    let path = std::fs::canonicalize(path)?.to_string_lossy().into_owned();
    let before = std::fs::metadata(&path)?;
    let draft = format!("{path}.new");
    let replaced = disk
        .write_atomically(&draft, text.as_bytes())
        .and_then(|()| chown(&draft, Some(before.uid()), Some(before.gid())))
        .and_then(|()| std::fs::set_permissions(&draft, before.permissions()))
        .and_then(|()| disk.rename(&draft, &path));
    if replaced.is_err() {
        // A failed cleanup is ignored, so that the caller sees why the replacement failed.
        let _ = disk.remove(&draft);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env::Env;
    use holdfast_node::ClusterKey;
    use std::os::unix::fs::{PermissionsExt, symlink};

    fn cluster(files: &[Option<&KeyFile>]) -> v1::ClusterKeys {
        let processes = files.iter().enumerate().map(|(at, file)| v1::ProcessKeys {
            process: format!("worker {at}"),
            file: file.map(|file| v1::KeyFile {
                revision: file.revision(),
                keys: file.trusted_ids(),
            }),
        });
        v1::ClusterKeys {
            processes: processes.collect(),
            needs: Vec::new(),
        }
    }

    #[test]
    fn a_step_waits_for_every_process_and_every_need() {
        let first = ClusterKey::from_bytes(&[1; 32]).file();
        let mut added = first.clone();
        added.add(Env::system().entropy.as_ref()).expect("added");
        let mut promoted = added.clone();
        promoted.promote().expect("promoted");
        let second = || "worker 1".to_owned();
        for (file, other, expected) in [
            (&first, Some(&first), NextStep::None),
            (&first, Some(&added), NextStep::Fetch(second())),
            (&added, Some(&first), NextStep::Copy(vec![second()])),
            (&added, None, NextStep::Copy(vec![second()])),
            (&added, Some(&added), NextStep::Promote),
            (&promoted, Some(&promoted), NextStep::Drop),
        ] {
            let cluster = cluster(&[Some(file), other]);
            let is_ready = check_ready(file, &cluster, false, "k").is_ok();
            assert_eq!(is_ready, other == Some(file), "{expected:?}");
            assert_eq!(NextStep::next(file, &cluster), expected);
        }
        let mut cluster = cluster(&[Some(&promoted)]);
        cluster.needs.push(v1::KeyNeed {
            key: first.trusted_ids().remove(0),
            secrets: 2,
            jobs: (1..=6).collect(),
        });
        let fault = check_ready(&promoted, &cluster, true, "k").expect_err("needed");
        let expected = "2 stored secrets, job 1, job 2, job 3, job 4 and 2 more";
        assert!(fault.message.contains(expected), "{fault}");
    }

    #[test]
    fn a_replaced_file_keeps_its_mode_and_its_link() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("file");
        let link = directory.path().join("link");
        std::fs::write(&file, "before").expect("written");
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).expect("set");
        symlink(&file, &link).expect("linked");
        let disk = Env::system().disk;
        replace(disk.as_ref(), link.to_str().expect("UTF-8"), "after").expect("replaced");
        assert_eq!(std::fs::read_to_string(&file).expect("read"), "after");
        assert_eq!(file.metadata().expect("there").mode() & 0o777, 0o640);
    }
}
