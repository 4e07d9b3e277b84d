//! The Kubernetes manifests.

use super::{Release, output, python, run_command};
use crate::Result;
use std::process::Command;

/// The validator package, which has the schemas of all Kubernetes versions.
const VALIDATOR: &str = "kubernetes-validate==1.37.0";

/// The oldest version that supports the manifests, and the newest known version.
const VERSIONS: [&str; 2] = ["1.28", "1.37"];

/// Validates the manifests against Kubernetes' schemas. Returns a script that runs their pods'
/// commands on one machine.
pub(super) fn check(release: &Release) -> Result<String> {
    let python = python::environment(release, VALIDATOR)?;
    let manifests = release.source("packaging/kubernetes");
    for version in VERSIONS {
        run_command(
            Command::new(python.with_file_name("kubernetes-validate"))
                .args(["--strict", "--kubernetes-version", version])
                .args(["coordinators.yaml", "network-policy.yaml", "workers.yaml"])
                .current_dir(&manifests),
        )?;
    }
    output(
        Command::new(python)
            .arg(release.source("packaging/tests/pods.py"))
            .arg(manifests),
    )
}

#[cfg(test)]
mod tests {
    use crate::package::VERSION;
    use crate::tree::root;

    #[test]
    fn the_image_of_this_version_is_named() {
        for path in [
            "packaging/kubernetes/coordinators.yaml",
            "packaging/kubernetes/workers.yaml",
            "packaging/compose.yaml",
            "docs/guides/INSTALL.md",
        ] {
            let text = std::fs::read_to_string(root().join(path)).expect("a text");
            assert!(text.contains(&format!("holdfast:{VERSION}\n")), "{path}");
        }
    }

    #[test]
    fn the_chart_has_this_version() {
        let path = root().join("packaging/helm/holdfast/Chart.yaml");
        let text = std::fs::read_to_string(path).expect("a text");
        assert!(text.contains(&format!("\nversion: {VERSION}\nappVersion: {VERSION}\n")));
    }
}
