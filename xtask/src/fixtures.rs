//! `cargo xtask fixtures` writes any missing fixtures of the current format versions, and never
//! touches existing ones. `tests/compat` permanently keeps a file of every format version as it was
//! first written, and tests read them.

use crate::Result;
use crate::step::execute;

/// The crates whose tests write fixtures when `HOLDFAST_WRITE_FIXTURES` is set.
const CRATES: [&str; 3] = ["holdfast-format", "holdfast-ledger", "holdfast-postgres"];

/// Writes the missing fixtures.
pub(crate) fn run() -> Result<()> {
    let root = crate::tree::root();
    for name in CRATES {
        execute(
            &root,
            &format!("env HOLDFAST_WRITE_FIXTURES=1 cargo test --locked -p {name} compat"),
        )?;
    }
    Ok(())
}
