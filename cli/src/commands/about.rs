//! `holdfast version`, `completions` and `man`.

use clap::CommandFactory;
use holdfast_types::Fault;
use serde::Serialize;

use crate::args::Cli;
use crate::context::Context;
use crate::exit::Exit;

#[derive(Serialize)]
struct VersionView {
    version: &'static str,
}

pub(super) fn version(context: &Context) -> Exit {
    let view = VersionView {
        version: env!("CARGO_PKG_VERSION"),
    };
    context
        .output
        .result(&view, || format!("holdfast {}", view.version));
    Exit::Ok
}

pub(super) fn completions(shell: clap_complete::Shell) -> Exit {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "holdfast", &mut script);
    // A closed pipe is not an error.
    let _ = std::io::Write::write_all(&mut std::io::stdout().lock(), &script);
    Exit::Ok
}

/// Writes a manual page for the program and for each of its commands.
pub(super) async fn man(context: &Context, directory: String) -> Result<Exit, Fault> {
    let into = directory.clone();
    let written = context.env.blocking(move || {
        std::fs::create_dir_all(&into)?;
        clap_mangen::generate_to(Cli::command(), into)
    });
    written.await.map_err(|error| {
        Fault::unavailable(format!(
            "cannot write the manual pages into {directory}: {error}"
        ))
    })?;
    context
        .output
        .note(format!("the manual pages are in {directory}"));
    Ok(Exit::Ok)
}
