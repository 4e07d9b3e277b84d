//! The files in the cluster's directory.

use std::fs;
use std::path::Path;

use crate::local_cluster::state_home;

pub(super) const CONFIG: &str = "holdfast.toml";

pub(super) const ENVIRONMENT: &str = "environment";

pub(super) const SERVICE: &str = "holdfast.service";

pub(super) const LOG: &str = "holdfast.log";

pub(super) const PID: &str = "holdfast.pid";

/// The default directory of the cluster's temporary files.
pub(super) const TEMPORARY: &str = "tmp";

pub(super) fn default_directory() -> String {
    format!("{}/holdfast/cluster", state_home())
}

pub(super) fn read_config(directory: &str) -> toml::Table {
    let text = fs::read_to_string(Path::new(directory).join(CONFIG));
    text.ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or_default()
}

pub(super) fn path_in(directory: &str, name: &str) -> String {
    format!("{directory}/{name}")
}

pub(super) fn list_allowed_directories(directory: &str) -> Vec<String> {
    let config = read_config(directory);
    let allowed = config
        .get("external-io-allow-dir")
        .and_then(toml::Value::as_array);
    let names = allowed
        .into_iter()
        .flatten()
        .filter_map(toml::Value::as_str);
    names.map(str::to_owned).collect()
}
