//! Remembers the data keys that passphrases have just opened. One command or page opens its chain several times, and
//! each derivation is slow by design.

use aws_lc_rs::hmac;
use holdfast_format::{DataKey, KeyWrap};
use holdfast_types::Secret;
use parking_lot::Mutex;
use std::time::Duration;

const LIFETIME: Duration = Duration::from_secs(60);

struct OpenedKey {
    /// Only the same passphrase and wrap give this tag.
    tag: hmac::Tag,
    key: DataKey,
    /// By the monotonic clock.
    until: Duration,
}

/// Only a right passphrase adds an entry, so the time of a derivation limits their number.
#[derive(Default)]
pub(crate) struct RecentKeys(Mutex<Vec<OpenedKey>>);

impl RecentKeys {
    pub(crate) fn find(
        &self,
        passphrase: &Secret,
        wrap: &KeyWrap,
        now: Duration,
    ) -> Option<DataKey> {
        let mut all = self.0.lock();
        all.retain(|opened| now < opened.until);
        let (signer, text) = (signer_of(wrap), passphrase.expose().as_bytes());
        let found = all
            .iter()
            .find(|opened| hmac::verify(&signer, text, opened.tag.as_ref()).is_ok());
        found.map(|opened| opened.key.clone())
    }

    pub(crate) fn keep(&self, passphrase: &Secret, wrap: &KeyWrap, key: DataKey, now: Duration) {
        self.0.lock().push(OpenedKey {
            tag: hmac::sign(&signer_of(wrap), passphrase.expose().as_bytes()),
            key,
            until: now + LIFETIME,
        });
    }
}

fn signer_of(wrap: &KeyWrap) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &wrap.wrapped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::passphrase;
    use holdfast_format::Kdf;

    #[test]
    fn a_key_is_found_for_a_minute_by_its_passphrase_and_wrap() {
        let [right, wrong] = ["correct horse", "correct horsf"].map(Secret::new);
        let key = DataKey::from_slice(&[1; 32]).expect("32 bytes");
        let kdf = Kdf::Pbkdf2Sha256 { iterations: 10 };
        let [own, other] =
            [7, 8].map(|salt| passphrase::wrap(&right, kdf, [salt; 16], &key).expect("wraps"));
        let recent = RecentKeys::default();
        recent.keep(&right, &own, key.clone(), Duration::ZERO);
        let find = |passphrase, wrap, now| recent.find(passphrase, wrap, now).map(|key| key.id());
        assert_eq!(find(&right, &own, LIFETIME / 2), Some(key.id()));
        assert_eq!(find(&wrong, &own, LIFETIME / 2), None);
        assert_eq!(find(&right, &other, LIFETIME / 2), None);
        assert_eq!(find(&right, &own, LIFETIME), None);
    }
}
