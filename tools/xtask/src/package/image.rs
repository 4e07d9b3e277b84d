//! Builds the container image. Buildah runs `packaging/Containerfile` without a daemon. The base
//! system is built from Debian's packages, so no image registry is needed.

use super::{Release, VERSION, copy, fresh_system, only, output, run_command, write};
use crate::{Result, postgres};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// The versions of PostgreSQL's client programs in the image.
#[derive(Debug, Clone, Copy)]
pub(super) enum Clients {
    /// Every supported version, from the PostgreSQL project's apt repository.
    All,
    /// Only the version that Debian has.
    Debian,
}

impl Clients {
    fn list_build_arguments(self) -> &'static [&'static str] {
        match self {
            Self::All => &[],
            Self::Debian => &["--build-arg", "PGDG="],
        }
    }

    /// Returns the major versions that the image must have, with spaces between them.
    pub(super) fn list_required_versions(self) -> String {
        let versions: Vec<String> = match self {
            Self::All => postgres::VERSIONS.map(|major| major.to_string()).collect(),
            Self::Debian => Vec::new(),
        };
        versions.join(" ")
    }
}

pub(super) fn build(release: &Release) -> Result<()> {
    let scratch = release.scratch("image")?;
    let packages = release.scratch("image/packages")?;
    copy(
        &only(&release.directory, ".deb")?,
        &packages.join("holdfast_image.deb"),
    )?;
    let base = scratch.join("debian.tar");
    run_command(
        release
            .tool("mmdebstrap")
            .args(["--quiet", "--variant=minbase", fresh_system::DEBIAN])
            .arg(&base),
    )?;
    let buildah = || {
        let mut command = release.tool("buildah");
        command
            .env("BUILDAH_ISOLATION", "chroot")
            .env("STORAGE_DRIVER", "vfs")
            .arg("--root")
            .arg(scratch.join("storage"))
            .arg("--runroot")
            .arg(scratch.join("run"));
        command
    };
    let container = output(buildah().args(["from", "scratch"]))?;
    let container = container.trim();
    run_command(
        buildah()
            .args(["add", "--quiet", container])
            .arg(&base)
            .arg("/"),
    )?;
    run_command(buildah().args(["commit", "--quiet", container, "localhost/debian"]))?;
    let name = format!("holdfast:{VERSION}");
    run_command(
        buildah()
            .args(["build", "--build-arg", "BASE=localhost/debian"])
            .args(release.clients.list_build_arguments())
            .args(["--timestamp", &release.date, "--tag", &name, "--file"])
            .arg(release.source("packaging/Containerfile"))
            .arg(packages),
    )?;
    let layout = scratch.join("layout");
    let destination = format!("oci:{}:{name}", layout.display());
    run_command(buildah().args(["push", "--quiet", &name, &destination]))?;
    write(
        &layout.join("manifest.json"),
        &describe_for_docker(&layout, &name)?,
    )?;
    name_for_containerd(&layout, &name)?;
    let archive = format!("{}.oci.tar", Release::name());
    run_command(
        release
            .tool("tar")
            .args([
                "--create",
                "--sort=name",
                "--owner=0",
                "--group=0",
                "--numeric-owner",
            ])
            .arg(format!("--mtime=@{}", release.date))
            .arg("--file")
            .arg(release.directory.join(archive))
            .arg("--directory")
            .arg(layout)
            .args(["blobs", "index.json", "manifest.json", "oci-layout"]),
    )
}

/// Adds the image's full name to an OCI layout. Docker's containerd image store does not complete a
/// short one.
fn name_for_containerd(layout: &Path, name: &str) -> Result<()> {
    let file = layout.join("index.json");
    let mut index: Value = serde_json::from_slice(&fs::read(&file)?)?;
    let annotations = &mut index["manifests"][0]["annotations"];
    annotations["io.containerd.image.name"] = json!(format!("docker.io/library/{name}"));
    write(&file, &index.to_string())
}

/// Returns the `manifest.json` for an OCI layout. Docker's classic image store reads only this file.
fn describe_for_docker(layout: &Path, name: &str) -> Result<String> {
    let read = |file: &str| -> Result<Value> {
        Ok(serde_json::from_slice(&fs::read(layout.join(file))?)?)
    };
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().unwrap_or_default();
        format!("blobs/{}", digest.replace(':', "/"))
    };
    let manifest = read(&blob(&read("index.json")?["manifests"][0]))?;
    let layers = manifest["layers"].as_array().into_iter().flatten();
    let layers: Vec<String> = layers.map(blob).collect();
    Ok(
        json!([{ "Config": blob(&manifest["config"]), "RepoTags": [name], "Layers": layers }])
            .to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_has_a_client_of_every_supported_version() {
        let file = crate::tree::root().join("packaging/Containerfile");
        let text = fs::read_to_string(file).expect("the file");
        let versions = Clients::All.list_required_versions();
        assert!(text.contains(&format!("\nARG PG_VERSIONS=\"{versions}\"\n")));
    }

    #[test]
    fn docker_finds_the_configuration_and_the_layers() {
        let layout = std::env::temp_dir().join(format!("holdfast-layout-{}", std::process::id()));
        let index = r#"{"manifests": [{"digest": "sha256:a"}]}"#;
        let manifest = r#"{"config": {"digest": "sha256:b"}, "layers": [{"digest": "sha256:c"}]}"#;
        write(&layout.join("index.json"), index).expect("a file");
        write(&layout.join("blobs/sha256/a"), manifest).expect("a file");
        let described = describe_for_docker(&layout, "holdfast:1").expect("a manifest");
        name_for_containerd(&layout, "holdfast:1").expect("a name");
        let index = fs::read_to_string(layout.join("index.json")).expect("the index");
        fs::remove_dir_all(layout).expect("removed");
        assert!(index.contains(r#""io.containerd.image.name":"docker.io/library/holdfast:1""#));
        assert_eq!(
            serde_json::from_str::<Value>(&described).expect("JSON"),
            json!([{"Config": "blobs/sha256/b", "RepoTags": ["holdfast:1"], "Layers": ["blobs/sha256/c"]}])
        );
    }
}
