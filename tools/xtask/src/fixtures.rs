//! `cargo xtask fixtures` writes any missing fixtures of the current format versions, and never
//! touches existing ones. `tests/compat` permanently keeps a file of every format version as it was
//! first written, and tests read them.

use crate::Result;
use crate::step::execute;

/// Writes the missing fixtures, by running the tests that read them.
pub(crate) fn run() -> Result<()> {
    execute(
        &crate::tree::root(),
        "env HOLDFAST_WRITE_FIXTURES=1 cargo test --locked --quiet --tests compat",
    )
}
