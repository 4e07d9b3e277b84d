//! The pictures of the manual.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{TestDirectory, holdfast_binary, workspace_path};
use std::process::Command;

/// With `HOLDFAST_WRITE_DOCS`, the pictures replace those of the manual.
#[test]
#[ignore = "long"]
fn the_pictures_of_the_manual_can_be_made_again() {
    let server = Server::start(Options::default());
    let directory = TestDirectory::create();
    let output = match std::env::var_os("HOLDFAST_WRITE_DOCS") {
        Some(_) => workspace_path("docs/images"),
        None => directory.path("").into(),
    };
    let made = Command::new("node")
        .arg(workspace_path("docs/images/make.mjs"))
        .arg(holdfast_binary())
        .arg(format!("postgres://postgres@127.0.0.1:{}", server.port()))
        .arg(&output)
        .output()
        .expect("Node.js starts: run `cargo xtask servers`");
    assert!(
        made.status.success(),
        "{}",
        String::from_utf8_lossy(&made.stderr)
    );
    for name in ["console-overview.png", "console-restore.png"] {
        assert!(output.join(name).exists(), "{name}");
    }
}
