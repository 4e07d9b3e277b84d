//! Keeps `psql` from running backslash commands in a script, as pg_dump does. Otherwise a name or a
//! definition in the backup could run a program on the machine that loads the script.

use holdfast_env::Env;

/// The lines around a script.
#[derive(Debug, Default)]
pub(crate) struct Restriction {
    pub(crate) first_line: String,
    pub(crate) last_line: String,
}

impl Restriction {
    /// Chooses a random key. The lines are empty if the backup's pg_dump is older than `\restrict`,
    /// because the `psql` beside it would fail at them.
    pub(crate) fn new(env: &Env, dump_version: &str) -> Self {
        if !knows_restrict(dump_version) {
            return Self::default();
        }
        let mut random = [0; 16];
        env.entropy.fill(&mut random);
        let key = format!("{:032x}", u128::from_be_bytes(random));
        Self {
            first_line: format!("\\restrict {key}\n"),
            last_line: format!("\n\\unrestrict {key}\n"),
        }
    }
}

fn knows_restrict(version: &str) -> bool {
    let numbers = version.split(|letter: char| !letter.is_ascii_digit());
    let mut numbers = numbers.map(|number| number.parse::<u32>().unwrap_or(0));
    let first_minor = match numbers.next().unwrap_or(0) {
        ..=14 => 19,
        15 => 14,
        16 => 10,
        17 => 6,
        _ => 0,
    };
    numbers.next().unwrap_or(0) >= first_minor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_release_that_knows_the_command_gets_it() {
        for version in ["14.19", "15.18 (Debian 15.18-0+deb12u1)", "18.0", "19beta1"] {
            assert!(knows_restrict(version), "{version}");
        }
        for version in ["14.5", "17.4 (Ubuntu 17.4-19)", ""] {
            assert!(!knows_restrict(version), "{version}");
        }
    }
}
