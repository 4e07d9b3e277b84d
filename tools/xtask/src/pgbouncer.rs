//! Provides the PgBouncer of README's cutover without root: one that is installed, or else Debian's package, unpacked
//! below `target/`.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::Result;
use crate::package::output;
use crate::step::succeeds;
use crate::unpacker::Unpacker;

/// Where `tests/smoke/documents/` looks last, in `bin`.
const PROVIDED: &str = "target/servers/pgbouncer";

const MISSING: &str = "the tests need PgBouncer: install it, and put its directory on the PATH";

fn is_usable(program: impl AsRef<Path>) -> bool {
    output(Command::new(program.as_ref()).arg("--version")).is_ok()
}

/// Makes sure that the tests find a PgBouncer.
///
/// # Errors
/// If none is installed and none can be fetched. The message says what to install.
pub(crate) fn provide(root: &Path) -> Result<()> {
    let directory = root.join(PROVIDED);
    let provided = directory.join("bin/pgbouncer");
    if is_usable("pgbouncer") || is_usable("/usr/sbin/pgbouncer") || is_usable(&provided) {
        return Ok(());
    }
    if !succeeds(root, "apt-get --version") {
        return Err(MISSING.into());
    }
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    println!("PgBouncer is not installed. Its package is unpacked into {PROVIDED}.");
    Unpacker::begin(&directory)
        .and_then(|unpacker| unpacker.unpack("pgbouncer", "usr/sbin"))
        .map_err(|error| format!("{error}\n{MISSING}"))?;
    if !is_usable(provided) {
        return Err(MISSING.into());
    }
    Ok(())
}
