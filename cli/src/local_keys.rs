//! Logs a user in to the processes on this machine whose cluster key that user can read.
//!
//! `holdfast start --listen 127.0.0.1:7420` writes the path of its key file into
//! `~/.local/state/holdfast/started/127.0.0.1:7420`. A command without credentials that connects to
//! port 7420 then presents that key. The services' keys are found by their configurations instead,
//! so that `sudo holdfast` reaches them. A key goes only to a process that proves to have it too.

use async_trait::async_trait;
use holdfast_env::{Connection, Env, Listener, Net, is_loopback};
use holdfast_node::{ClusterKey, Tls};
use holdfast_types::{ErrorCode, Fault};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use crate::args::DEFAULT_COORDINATOR;
use crate::local_cluster::{KEY_FILE, own_state_home};

/// The directory of the services' configurations.
const SERVICES: &str = "/etc/holdfast";
/// How long each exchange of a connection may take, unless the caller sets another time.
const ROUND_TRIP: Duration = Duration::from_secs(5);

/// Returns `None` for a user without a home, because others can write in the temporary directory.
fn find_directory() -> Option<PathBuf> {
    Some(Path::new(&own_state_home()?).join("holdfast/started"))
}

fn port_of(address: &str) -> Option<&str> {
    address.rsplit_once(':').map(|(_, port)| port)
}

/// Returns whether commands find the key of a process by this configuration file.
pub(crate) fn is_service_config(path: &str) -> bool {
    Path::new(path).parent() == Some(Path::new(SERVICES))
}

/// The note of the key of a port that this process serves. Dropping it removes the note.
#[derive(Debug)]
pub(crate) struct KeyNote(PathBuf);

impl KeyNote {
    /// Writes the note. Returns `None` if this user has no place for it.
    fn write(env: &Env, address: &str, key_file: &str) -> Option<Self> {
        let directory = find_directory()?;
        let path = directory.join(address);
        let key_file = std::path::absolute(key_file).ok()?;
        env.disk.create_dir_all(directory.to_str()?).ok()?;
        let text = key_file.to_str()?.as_bytes();
        env.disk.write_atomically(path.to_str()?, text).ok()?;
        Some(Self(path))
    }
}

impl Drop for KeyNote {
    fn drop(&mut self) {
        // A note that stays only makes commands try one more key.
        let _ = fs::remove_file(&self.0);
    }
}

/// Starts a role that listens, and notes the key of its port for this user's commands.
pub(crate) async fn open_port<Role>(
    env: &Env,
    listen: &str,
    key_file: Option<&str>,
    starting: impl Future<Output = Result<Role, Fault>>,
    address_of: impl Fn(&Role) -> String,
) -> Result<(Role, Option<KeyNote>), Fault> {
    // The note comes first, so that no command meets the port without it. But a port that is taken
    // keeps its note, and the number of port 0 is not known yet.
    let is_free = port_of(listen) != Some("0") && env.net.listen(listen).await.is_ok();
    if is_free {
        // A process that was killed has left its note.
        drop(find_directory().map(|directory| KeyNote(directory.join(listen))));
    }
    let write = |address: &str| KeyNote::write(env, address, key_file?);
    let note = is_free.then(|| write(listen)).flatten();
    let role = starting.await?;
    let note = note.or_else(|| write(&address_of(&role)));
    Ok((role, note))
}

fn list_files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Returns the key file of a service, if that has a coordinator on this port.
fn read_service_key(config: &Path, port: &str) -> Option<PathBuf> {
    let settings: toml::Table = fs::read_to_string(config).ok()?.parse().ok()?;
    let setting = |key: &str| settings.get(key).and_then(toml::Value::as_str);
    let state = Path::new(setting("data-dir")?);
    let listen = setting("listen").unwrap_or(DEFAULT_COORDINATOR);
    let key_file = setting("key-file").map_or(state.join(KEY_FILE), PathBuf::from);
    (port_of(listen) == Some(port)).then_some(config.parent()?.join(key_file))
}

/// Returns the keys that may belong to the process at an address, and that this user can read. They
/// are chosen by the port alone, because a machine has many names.
pub(crate) fn find_keys(env: &Env, address: &str) -> Vec<ClusterKey> {
    let port = port_of(address).unwrap_or_default();
    let notes = find_directory().map(|directory| list_files(&directory));
    let noted = (notes.into_iter().flatten())
        .filter(|note| port_of(&note.to_string_lossy()) == Some(port))
        .filter_map(|note| fs::read_to_string(note).ok().map(PathBuf::from));
    let of_services = (list_files(Path::new(SERVICES)).into_iter())
        .filter(|file| file.extension().is_some_and(|suffix| suffix == "toml"))
        .filter_map(|config| read_service_key(&config, port));
    let of_variable = std::env::var_os("HOLDFAST_KEY_FILE").map(PathBuf::from);
    let files = of_variable.into_iter().chain(noted).chain(of_services);
    let read = |file: PathBuf| ClusterKey::read(env.disk.as_ref(), file.to_str()?).ok();
    files.filter_map(read).collect()
}

/// Returns the network of a command that was given no credentials. It presents a key from
/// [`find_keys`]. Without any, it talks only to loopback, and without TLS.
pub(crate) fn net_with_local_keys(env: &Env) -> Arc<dyn Net> {
    Arc::new(LocalKeysNet(env.clone()))
}

#[derive(Debug)]
struct LocalKeysNet(Env);

#[async_trait]
impl Net for LocalKeysNet {
    async fn connect(&self, address: &str) -> io::Result<Connection> {
        self.connect_within(address, ROUND_TRIP).await
    }

    async fn connect_within(&self, address: &str, round_trip: Duration) -> io::Result<Connection> {
        let env = &self.0;
        // A script may start a process and ask it at once. Its key exists when its port is open.
        let plain = env.net.connect_within(address, round_trip).await?;
        let keys = find_keys(env, address);
        if keys.is_empty() && is_loopback(address) {
            return Ok(plain);
        }
        drop(plain);
        let message = format!("{address} requires authentication");
        let mut error =
            io::Error::other(Fault::new(ErrorCode::Unauthenticated, message).hint(
                "run `holdfast login`, or use a token, a client certificate or the cluster key",
            ));
        for key in keys {
            let net = Tls::of_key(env, &key).net();
            match net.connect_within(address, round_trip).await {
                Ok(connection) => return Ok(connection),
                Err(refusal) => error = refusal,
            }
        }
        Err(error)
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.0.net.listen(address).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_service_is_found_by_its_configuration() {
        let directory = tempfile::tempdir().expect("a directory");
        let config = directory.path().join("holdfast.toml");
        let find = |text: &str, port| {
            fs::write(&config, text).expect("a file");
            read_service_key(&config, port)
        };
        let packaged = include_str!("../../packaging/holdfast.toml");
        let expected = PathBuf::from("/var/lib/holdfast/cluster.key");
        assert_eq!(find(packaged, "7420"), Some(expected));
        assert_eq!(find(packaged, "7421"), None);
        let own = "data-dir = 'd'\nkey-file = 'k'\nlisten = '0.0.0.0:7421'";
        assert_eq!(find(own, "7421"), Some(directory.path().join("k")));
    }
}
