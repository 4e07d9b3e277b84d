//! Builds the container image. Buildah runs `packaging/Containerfile` without a daemon. The base
//! system is built from Debian's packages, so no image registry is needed.

use super::{Release, VERSION, copy, fresh_system, only, output, run_command};
use crate::Result;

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
            .args(["--timestamp", &release.date, "--tag", &name, "--file"])
            .arg(release.source("packaging/Containerfile"))
            .arg(packages),
    )?;
    let archive = release
        .directory
        .join(format!("{}.oci.tar", Release::name()));
    let archive = format!("oci-archive:{}:{name}", archive.display());
    run_command(buildah().args(["push", "--quiet", &name, &archive]))
}
