//! The commands that start another program from the same directory.

use holdfast_types::Fault;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;

use crate::exit::Exit;
use crate::programs::find_program;

/// Runs `holdfast sim`. The simulator overrides the C library's clock and randomness, which must not
/// be linkable into the product.
pub(super) fn run_simulator(arguments: Vec<OsString>) -> Result<Exit, Fault> {
    let hint = "build it with `cargo build --release -p holdfast-sim`";
    replace_process("holdfast-sim", hint, arguments)
}

/// Runs `holdfast bench`, whose drivers and fake workers are no part of the product.
pub(super) fn run_benchmark() -> Result<Exit, Fault> {
    let hint = "it comes with every package, and with `cargo install` and `cargo build`";
    replace_process(
        "holdfast-bench",
        hint,
        std::env::args_os().skip(1).collect(),
    )
}

/// Replaces this process with the other program, which then receives the signals and sets the exit
/// code.
fn replace_process(name: &str, hint: &str, arguments: Vec<OsString>) -> Result<Exit, Fault> {
    let program = find_program(name).map_err(|fault| fault.hint(hint))?;
    let error = std::process::Command::new(&program).args(arguments).exec();
    Err(Fault::internal(format!(
        "cannot run {}: {error}",
        program.display()
    )))
}
