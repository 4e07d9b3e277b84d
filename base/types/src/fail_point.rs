//! Fail points: named places where the simulator or the hunt can switch on a deliberate bug, or a test a kill.
//!
//! They own the names (`sim/src/mutant.rs`, `tests/hunt/src/mutants.rs`), and their pages in
//! `docs/internals/` list them. Fail points work only in builds with debug assertions. In a release,
//! [`is_active`] is the constant `false`, so the compiler removes the bugs.

use std::sync::OnceLock;

static ACTIVE: OnceLock<String> = OnceLock::new();

/// The environment variable that names fail points for the `holdfast` program.
pub const VARIABLE: &str = "HOLDFAST_FAIL_POINT";

/// Activates a fail point for the rest of this process, or several whose names are joined by commas.
///
/// # Panics
/// If other fail points are already active.
pub fn activate(name: &str) {
    let active = ACTIVE.get_or_init(|| name.to_owned());
    assert_eq!(active, name, "fail points are activated only once");
}

/// Whether the fail point with this name is active.
#[inline]
#[must_use]
pub fn is_active(name: &str) -> bool {
    cfg!(debug_assertions)
        && ACTIVE
            .get()
            .is_some_and(|active| active.split(',').any(|point| point == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fail_point_is_active_only_with_debug_assertions() {
        assert!(!is_active("one"));
        activate("one,two");
        assert_eq!(is_active("one"), cfg!(debug_assertions));
        assert_eq!(is_active("two"), cfg!(debug_assertions));
        assert!(!is_active("another"));
    }
}
