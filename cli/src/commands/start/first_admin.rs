//! Gives a new cluster the user who logs in at the console and with `psql`.

use holdfast_client::setup::make_passphrase;
use holdfast_client::{ControlApi, v1};
use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault};
use std::path::Path;

use crate::own_cluster::can_write_in;

/// The user's name.
pub(crate) const ADMIN: &str = "admin";
/// The name of the file with the user's password.
pub(crate) const PASSWORD_FILE: &str = "admin.password";

/// Returns the path of the password's file. It lies beside the cluster key, which gives the same
/// rights, unless that directory is read-only.
pub(super) fn locate_password(key_file: &str, data_dir: &str) -> String {
    let beside = Path::new(key_file)
        .parent()
        .filter(|path| can_write_in(path));
    let path = beside.unwrap_or(Path::new(data_dir)).join(PASSWORD_FILE);
    path.to_string_lossy().into_owned()
}

/// Creates the admin and the file with its password, unless the cluster has users.
pub(super) async fn create(env: &Env, api: &dyn ControlApi, path: &str) -> Result<(), Fault> {
    if !api.list_users().await?.users.is_empty() {
        return Ok(());
    }
    let password = make_passphrase(env.entropy.as_ref());
    let line = format!("{password}\n");
    let user = v1::PutUserRequest {
        name: ADMIN.to_owned(),
        password,
        ..v1::PutUserRequest::default()
    };
    match api.put_user(user).await {
        // Without a leader, the list may have been outdated.
        Err(fault) if fault.code == ErrorCode::AlreadyExists => return Ok(()),
        other => other.map(drop)?,
    }
    api.grant_role(v1::RoleRequest {
        user: ADMIN.to_owned(),
        role: "admin".to_owned(),
        source: String::new(),
    })
    .await?;
    let written = env.disk.write_atomically(path, line.as_bytes());
    written.map_err(|error| {
        Fault::precondition(format!("cannot write {path}: {error}")).hint(format!(
            "set a password with `holdfast user password {ADMIN}`"
        ))
    })
}
