//! Finds Holdfast's programs, which are installed side by side.

use holdfast_types::Fault;
use std::path::PathBuf;

/// Returns the path of the program with this name in this program's directory.
pub fn find_program(name: &str) -> Result<PathBuf, Fault> {
    let own = find_own_program()?;
    let path = own.with_file_name(name);
    if path.exists() {
        return Ok(path);
    }
    Err(Fault::not_found(format!(
        "{name} is not in the same directory as {}",
        own.display()
    )))
}

/// Returns the path of `holdfast`, under whatever name it was installed.
pub fn find_holdfast() -> Result<PathBuf, Fault> {
    let own = find_own_program()?;
    if own.ends_with("holdfast-bench") {
        return find_program("holdfast");
    }
    Ok(own)
}

fn find_own_program() -> Result<PathBuf, Fault> {
    std::env::current_exe()
        .map_err(|error| Fault::internal(format!("cannot find the path of this binary: {error}")))
}
