//! Runs a few seeds. `cargo xtask ci` runs more.

use std::process::Command;

#[test]
fn a_few_seeds_keep_every_invariant() {
    let output = Command::new(env!("CARGO_BIN_EXE_holdfast-sim"))
        .args(["run", "--seeds", "43..=44", "--jobs", "2"])
        .output()
        .expect("the simulator starts");
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(output.status.success(), "{printed}");
}
