//! Reads and creates the file of the cluster key.

use holdfast_env::Env;
use holdfast_node::ClusterKey;
use holdfast_types::Fault;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use crate::output::Output;
use crate::typed_line;

/// Reads the cluster key.
pub async fn read_key(env: &Env, path: &str) -> Result<ClusterKey, Fault> {
    let disk = Arc::clone(&env.disk);
    let path = path.to_owned();
    env.blocking(move || ClusterKey::read(disk.as_ref(), &path))
        .await
}

/// Creates the cluster key file if it does not exist.
pub async fn make_key(env: &Env, path: &str) -> Result<(), Fault> {
    let disk = Arc::clone(&env.disk);
    let entropy = Arc::clone(&env.entropy);
    let path = path.to_owned();
    env.blocking(move || {
        ClusterKey::read_or_create(disk.as_ref(), entropy.as_ref(), &path).map(drop)
    })
    .await
}

/// Warns if the permissions of a cluster key file let every user of this machine read it.
pub(crate) fn warn_of_public_key(output: Output, path: &str) {
    // Ignore errors here. The code that reads the file reports them.
    let is_public =
        std::fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o004 != 0);
    if is_public {
        let command = typed_line::quoted(["chmod", "600", path]);
        output.warning(&format!(
            "every user of this machine can read the cluster key file {path}: run `{command}`"
        ));
    }
}
