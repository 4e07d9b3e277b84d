//! The `holdfast` program.

fn main() -> std::process::ExitCode {
    holdfast_cli::run()
}
