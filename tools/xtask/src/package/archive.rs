//! The archive for any Linux, to be unpacked into `/usr/local`.

use super::{Release, VERSION, contents, copy, copy_all, run_command, write};
use crate::Result;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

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
    for (name, text) in pages(&release.root)? {
        write(&documents.join(name), &text)?;
    }
    copy_all(&release.source("docs/images"), &documents.join("images"))?;
    copy_all(
        &release.source("packaging/kubernetes"),
        &documents.join("kubernetes"),
    )?;
    for file in ["LICENSE", "packaging/holdfast.toml"] {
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

/// The manual and the pages that it links to, by file name. The archive has them all in one
/// directory, so links between directories are shortened.
fn pages(root: &Path) -> Result<BTreeMap<String, String>> {
    let mut files = vec![root.join("README.md"), root.join("CONTRIBUTING.md")];
    for entry in fs::read_dir(root.join("docs"))? {
        files.push(entry?.path());
    }
    let mut pages = BTreeMap::new();
    for file in files.iter().filter(|file| file.is_file()) {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let text = fs::read_to_string(file)?;
        let text = text.replace("](../", "](").replace("](docs/", "](");
        pages.insert(name.into_owned(), text);
    }
    Ok(pages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_that_a_packed_page_links_to_is_packed() {
        let pages = pages(&crate::tree::root()).expect("the pages are readable");
        assert!(pages.contains_key("CONTRIBUTING.md"));
        for (name, text) in &pages {
            for link in text.split("](").skip(1) {
                let target = link.split([')', '#']).next().unwrap_or_default();
                if target.ends_with(".md") && !target.contains("://") {
                    assert!(pages.contains_key(target), "{name} links to {target}");
                }
            }
        }
    }
}
