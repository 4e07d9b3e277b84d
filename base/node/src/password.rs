//! Derives SCRAM verifiers from passwords.

use aws_lc_rs::{constant_time, digest, hmac, pbkdf2};
use holdfast_env::Entropy;
use holdfast_types::{Fault, ScramVerifier};
use std::borrow::Cow;
use std::num::NonZeroU32;
use zeroize::Zeroizing;

/// The length of a salt in bytes, as in PostgreSQL.
pub(crate) const SALT_BYTES: usize = 16;
/// The minimum length of a password, in characters.
const MIN_PASSWORD: usize = 8;
/// The maximum length of a password, in bytes.
const MAX_PASSWORD: usize = 1024;
/// The number of hash iterations, as in PostgreSQL. The client performs them at each login.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(ScramVerifier::MIN_ITERATIONS - 1);

/// Returns the verifier of a password, with a fresh salt. Accepts a verifier that a client has
/// already computed, as psql's `\password` does.
///
/// # Errors
/// The password is too short or too long, cannot be typed, or is the hash of an older mechanism.
pub fn verifier_of(password: &str, entropy: &dyn Entropy) -> Result<ScramVerifier, Fault> {
    let refuse = |why: &str| Fault::invalid(why);
    if ScramVerifier::is_claimed_by(password) {
        return password.parse();
    }
    if is_md5(password) {
        return Err(
            refuse("an md5 password hash cannot be used: only SCRAM-SHA-256 is supported")
                .hint("give the password itself, or its SCRAM-SHA-256 verifier"),
        );
    }
    if password.is_empty() {
        return Err(refuse("the password is empty"));
    }
    if password.len() > MAX_PASSWORD {
        return Err(refuse(&format!(
            "the password is longer than {MAX_PASSWORD} bytes"
        )));
    }
    if password.contains(char::is_control) {
        return Err(refuse(
            "a password cannot contain a control character, such as NUL or a line break",
        ));
    }
    if password.chars().count() < MIN_PASSWORD {
        let message = format!("the password is shorter than {MIN_PASSWORD} characters");
        return Err(refuse(&message).hint("choose a longer one"));
    }
    let mut salt = [0; SALT_BYTES];
    entropy.fill(&mut salt);
    Ok(hashed(password, &salt))
}

/// Whether a password fits a verifier. The time does not depend on how close the password is.
#[must_use]
pub fn password_matches(password: &str, verifier: &ScramVerifier) -> bool {
    let iterations = NonZeroU32::new(verifier.iterations).unwrap_or(ITERATIONS);
    password.len() <= MAX_PASSWORD && {
        let given = hashed_with(password, &verifier.salt, iterations).stored_key;
        constant_time::verify_slices_are_equal(&given, &verifier.stored_key).is_ok()
    }
}

/// Returns whether PostgreSQL would treat the text as an MD5 hash.
fn is_md5(text: &str) -> bool {
    let digits = text.strip_prefix("md5").unwrap_or_default();
    digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Computes the verifier of a password with this salt (RFC 5802, section 3).
fn hashed(password: &str, salt: &[u8]) -> ScramVerifier {
    hashed_with(password, salt, ITERATIONS)
}

fn hashed_with(password: &str, salt: &[u8], iterations: NonZeroU32) -> ScramVerifier {
    // Like clients, hash a password unchanged if SASLprep rejects it.
    let prepared = stringprep::saslprep(password).unwrap_or(Cow::Borrowed(password));
    let prepared = Zeroizing::new(prepared.into_owned());
    let mut salted = Zeroizing::new([0; 32]);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        iterations,
        salt,
        prepared.as_bytes(),
        salted.as_mut(),
    );
    let key = hmac::Key::new(hmac::HMAC_SHA256, salted.as_ref());
    let client_key = hmac::sign(&key, b"Client Key");
    ScramVerifier {
        iterations: iterations.get(),
        salt: salt.to_vec(),
        stored_key: bytes(digest::digest(&digest::SHA256, client_key.as_ref()).as_ref()),
        server_key: bytes(hmac::sign(&key, b"Server Key").as_ref()),
    }
}

/// Converts a SHA-256 digest to an array.
fn bytes(digest: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env::SystemEntropy;
    use holdfast_types::ErrorCode;

    #[test]
    fn passwords_are_hashed_as_postgresql_does() {
        // From the tests of postgres-protocol.
        let salt: Vec<u8> = (1..=16).collect();
        assert_eq!(
            hashed("secret", &salt).to_string(),
            "SCRAM-SHA-256$4096:AQIDBAUGBwgJCgsMDQ4PEA==$8rrDg00OqaiWXJ7p+sCgHEIaBSHY89ZJl3mfIsf32oY=:05L1f+yZbiN8O0AnO40Og85NNRhvzTS57naKRWCcsIA="
        );
        let normalised = hashed("I\u{ad}X", b"salt of sixteen!");
        assert_eq!(normalised, hashed("IX", b"salt of sixteen!"));
        // SASLprep forbids a control character, but it is still hashed.
        assert_ne!(hashed("a\u{7}", b"s"), hashed("a", b"s"));
    }

    #[test]
    fn each_verifier_has_a_salt_of_its_own() {
        let make = || verifier_of("hunter22", &SystemEntropy).expect("a password");
        assert_ne!(make().salt, make().salt);
        let made = make();
        assert_eq!(made, hashed("hunter22", &made.salt));
        assert_eq!(verifier_of(&made.to_string(), &SystemEntropy), Ok(made));
    }

    #[test]
    fn what_is_no_password_is_refused() {
        for (password, why) in [
            ("", "empty"),
            ("a\0b", "NUL"),
            ("seven ä", "shorter"),
            ("x".repeat(1025).as_str(), "longer"),
            ("md5c0ffeec0ffeec0ffeec0ffeec0ffeec0", "md5"),
            ("SCRAM-SHA-256$4096:x", "not a SCRAM-SHA-256 verifier"),
        ] {
            let fault = verifier_of(password, &SystemEntropy).expect_err(why);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(fault.message.contains(why), "{fault}");
            assert!(password.is_empty() || !fault.message.contains(password));
        }
        assert!(verifier_of("md5 is my password", &SystemEntropy).is_ok());
    }
}
