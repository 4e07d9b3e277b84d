//! The archive for any Linux, to be unpacked into `/usr/local`.

use super::{Release, VERSION, contents, copy, copy_all, run_command, write};
use crate::Result;

pub(super) fn build(release: &Release) -> Result<()> {
    let scratch = release.scratch("archive")?;
    let top = format!("holdfast-{VERSION}");
    let prefix = scratch.join(&top);
    contents::install(release, &prefix)?;
    for (name, unit) in contents::units(release)? {
        let unit = unit.replace("/usr/bin/", "/usr/local/bin/");
        write(&prefix.join("lib/systemd/system").join(name), &unit)?;
    }
    let documents = prefix.join("share/doc/holdfast");
    copy_all(&release.source("docs"), &documents.join("docs"))?;
    copy_all(
        &release.source("packaging/kubernetes"),
        &documents.join("kubernetes"),
    )?;
    copy_all(&release.source("packaging/helm"), &documents.join("helm"))?;
    for file in [
        "README.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "LICENSE",
        "packaging/compose.yaml",
        "packaging/holdfast.toml",
    ] {
        let file = release.source(file);
        let name = file.file_name().unwrap_or_default();
        copy(&file, &documents.join(name))?;
    }
    let name = format!("{}-glibc2.{}.tar.gz", Release::name(), release.glibc);
    run_command(
        release
            .tool("tar")
            .args(["--create", "--use-compress-program=gzip --no-name"])
            .args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner"])
            .args([
                "--mode=u+w,go+rX,go-w",
                &format!("--mtime=@{}", release.date),
            ])
            .arg("--file")
            .arg(release.directory.join(name))
            .arg("--directory")
            .arg(scratch)
            .arg(top),
    )
}
