//! The content of a cluster key file, and the steps that change its key.
//!
//! A new file holds one key as 64 hexadecimal digits. A changed file has one line for each key,
//! and a last line with the values that identify the cluster whatever its key is:
//!
//! ```text
//! current <64 digits>
//! old <64 digits>
//! cluster <44 digits> revision 2
//! ```
//!
//! That line comes last so that a file that is only partly copied is refused.

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, Nonce, UnboundKey};
use holdfast_env::{Disk, Entropy, without_mark};
use holdfast_types::Fault;
use std::fmt::{self, Write};
use std::io;
use std::sync::Arc;
use zeroize::Zeroizing;

pub(crate) const KEY_LENGTH: usize = 32;
/// Bytes of a cluster's tag. 48 bits distinguish the clusters that share a server.
const TAG_LENGTH: usize = 6;
/// Bytes of a [`Key::mark`].
const MARK_LENGTH: usize = 16;
/// Bytes of a key's id.
const ID_LENGTH: usize = 4;
/// The most keys in one file. Opening a secret may try them all.
const MAX_KEYS: usize = 16;
const CHECK_PURPOSE: &[u8] = b"holdfast cluster key check v1";
const TAG_PURPOSE: &[u8] = b"holdfast cluster tag v1";

/// One key. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Key(Arc<(LessSafeKey, Zeroizing<[u8; KEY_LENGTH]>)>);

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.0.1 == other.0.1
    }
}

impl Key {
    pub(crate) fn new(bytes: &[u8; KEY_LENGTH]) -> Self {
        let key =
            UnboundKey::new(&AES_256_GCM_SIV, bytes).expect("AES-256 takes every key of 32 bytes");
        Self(Arc::new((LessSafeKey::new(key), Zeroizing::new(*bytes))))
    }

    pub(crate) fn random(entropy: &dyn Entropy) -> Self {
        let mut bytes = Zeroizing::new([0; KEY_LENGTH]);
        entropy.fill(bytes.as_mut());
        Self::new(&bytes)
    }

    /// Eight hexadecimal digits that name the key and reveal nothing about it.
    pub(crate) fn id(&self) -> String {
        hex(&self.mark(CHECK_PURPOSE)[..ID_LENGTH])
    }

    /// Sixteen bytes that only this key derives from a purpose.
    pub(crate) fn mark(&self, purpose: &[u8]) -> Vec<u8> {
        self.seal(purpose, &[])
    }

    pub(crate) fn seal(&self, purpose: &[u8], clear: &[u8]) -> Vec<u8> {
        // Growing the buffer later could leave a copy of the secret behind.
        let mut bytes = Vec::with_capacity(clear.len() + MARK_LENGTH);
        bytes.extend_from_slice(clear);
        (self.0.0)
            .seal_in_place_append_tag(nonce(), Aad::from(purpose), &mut bytes)
            .expect("every secret is far below the cipher's limit of 64 GiB");
        bytes
    }

    pub(crate) fn open(&self, purpose: &[u8], sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let mut bytes = Zeroizing::new(sealed.to_vec());
        let opened = (self.0.0).open_in_place(nonce(), Aad::from(purpose), &mut bytes);
        let length = opened.ok()?.len();
        bytes.truncate(length);
        Some(bytes)
    }

    pub(crate) fn digits(&self) -> Zeroizing<String> {
        Zeroizing::new(hex(self.0.1.as_slice()))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// What a key in a file is used for. Every key opens what it has sealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyState {
    /// Seals secrets and signs certificates.
    Current,
    /// Is trusted, and will be current.
    Next,
    /// Is trusted, and was current.
    Old,
    /// Is no longer trusted.
    Retired,
}

impl KeyState {
    /// The word for it in a key file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Next => "next",
            Self::Old => "old",
            Self::Retired => "retired",
        }
    }

    fn named(name: &str) -> Option<Self> {
        let all = [Self::Current, Self::Next, Self::Old, Self::Retired];
        all.into_iter().find(|state| state.name() == name)
    }
}

/// The content of a cluster key file.
#[derive(Clone, PartialEq)]
pub struct KeyFile {
    /// Sorted by state. Exactly one is current.
    keys: Vec<(KeyState, Key)>,
    /// The tag and the check value of the cluster's first key.
    cluster: [u8; TAG_LENGTH + MARK_LENGTH],
    revision: u32,
    /// The file's comments, kept when it is rewritten.
    comments: Zeroizing<String>,
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyFile").field(&self.keys()).finish()
    }
}

impl KeyFile {
    /// The file of a cluster that still has its first key.
    pub(crate) fn of_first(key: Key) -> Self {
        let mut cluster = [0; TAG_LENGTH + MARK_LENGTH];
        cluster[..TAG_LENGTH].copy_from_slice(&key.mark(TAG_PURPOSE)[..TAG_LENGTH]);
        cluster[TAG_LENGTH..].copy_from_slice(&key.mark(CHECK_PURPOSE));
        Self {
            keys: vec![(KeyState::Current, key)],
            cluster,
            revision: 0,
            comments: Zeroizing::default(),
        }
    }

    /// Reads a key file.
    ///
    /// # Errors
    /// The file is missing or is not a key file.
    pub fn read(disk: &dyn Disk, path: &str) -> Result<Self, Fault> {
        let bytes = disk.read(path).map(Zeroizing::new).map_err(|error| {
            let hint = match error.kind() {
                io::ErrorKind::PermissionDenied => "only its owner can read it: give it to the user that runs this process, with `chown`",
                _ => "copy the key file of another node, or make one for a new cluster with `holdfast init --key-file`",
            };
            Fault::not_found(format!("cannot read the cluster key file {path}: {error}")).hint(hint)
        })?;
        let text = Zeroizing::new(String::from_utf8_lossy(without_mark(&bytes)).into_owned());
        Self::parse(&text).map_err(|reason| {
            let message = format!("{path} is not a cluster key file: {reason}");
            Fault::invalid(message)
        })
    }

    /// The error never quotes the text, which is secret.
    fn parse(text: &str) -> Result<Self, String> {
        const ONE_KEY: &str = "it must hold 64 hexadecimal digits";
        let mut keys = Vec::new();
        let mut last_line = None;
        let mut comments = Zeroizing::new(String::new());
        for (number, line) in (1..).zip(text.lines()) {
            let (content, comment) = line.split_at(line.find('#').unwrap_or(line.len()));
            if !comment.is_empty() {
                comments.extend([comment.trim_end(), "\n"]);
            }
            let key = |digits: &str| bytes_of::<KEY_LENGTH>(digits).map(|bytes| Key::new(&bytes));
            let understood = match content.split_whitespace().collect::<Vec<_>>()[..] {
                [] => Some(()),
                [digits] => key(digits).map(|key| keys.push((KeyState::Current, key))),
                [state, digits] => {
                    (KeyState::named(state).zip(key(digits))).map(|entry| keys.push(entry))
                }
                ["cluster", digits, "revision", revision] if last_line.is_none() => {
                    let values = bytes_of(digits).zip(revision.parse::<u32>().ok());
                    values.map(|values| last_line = Some(values))
                }
                _ => None,
            };
            understood.ok_or_else(|| format!("{ONE_KEY}, but line {number} is something else"))?;
            if keys.len() > MAX_KEYS {
                return Err(format!("it holds more than {MAX_KEYS} keys"));
            }
        }
        keys.sort_by_key(|(state, _)| *state);
        let count = |wanted| keys.iter().filter(|(state, _)| *state == wanted).count();
        let first = match keys.first() {
            None => return Err(ONE_KEY.to_owned()),
            Some((_, key)) if count(KeyState::Current) == 1 && count(KeyState::Next) <= 1 => key,
            Some(_) => return Err("it must hold one current key, and at most one next".to_owned()),
        };
        let mut file = Self::of_first(first.clone());
        match last_line {
            Some((cluster, revision)) => (file.cluster, file.revision) = (*cluster, revision),
            None if keys.len() == 1 && !text.lines().any(|line| line.starts_with("current")) => {}
            None => return Err("its last line, which begins with `cluster`, is missing".to_owned()),
        }
        Ok(Self {
            keys,
            comments,
            ..file
        })
    }

    /// The text to store.
    #[must_use]
    pub fn text(&self) -> Zeroizing<String> {
        let capacity = self.comments.len() + (MAX_KEYS + 1) * 3 * KEY_LENGTH;
        let mut text = Zeroizing::new(String::with_capacity(capacity));
        text.push_str(&self.comments);
        for (state, key) in &self.keys {
            text.extend([state.name(), " ", key.digits().as_str(), "\n"]);
        }
        let cluster = hex(&self.cluster);
        let revision = self.revision.to_string();
        text.extend(["cluster ", &cluster, " revision ", &revision, "\n"]);
        text
    }

    /// The number of steps that have changed the file.
    #[must_use]
    pub fn revision(&self) -> u32 {
        self.revision
    }

    /// The state and id of each key, the current one first.
    #[must_use]
    pub fn keys(&self) -> Vec<(KeyState, String)> {
        let keys = self.keys.iter();
        keys.map(|(state, key)| (*state, key.id())).collect()
    }

    /// The ids of the keys whose holders are admitted, the current one first.
    #[must_use]
    pub fn trusted_ids(&self) -> Vec<String> {
        self.trusted().map(Key::id).collect()
    }

    /// Whether a key is in this state.
    #[must_use]
    pub fn has(&self, state: KeyState) -> bool {
        self.keys.iter().any(|(own, _)| *own == state)
    }

    /// The first step: adds a random key as the next one.
    ///
    /// # Errors
    /// There is a next key already, or the file is full.
    pub fn add(&mut self, entropy: &dyn Entropy) -> Result<(), Fault> {
        if self.has(KeyState::Next) {
            return Err(out_of_order("already has a new key", "promote"));
        }
        if self.keys.len() >= MAX_KEYS {
            return Err(out_of_order("has too many keys", "drop"));
        }
        self.keys.push((KeyState::Next, Key::random(entropy)));
        self.revise(Some);
        Ok(())
    }

    /// The second step: the next key becomes the current one.
    ///
    /// # Errors
    /// There is no next key.
    pub fn promote(&mut self) -> Result<(), Fault> {
        if !self.has(KeyState::Next) {
            return Err(out_of_order("has no new key to promote", "status"));
        }
        self.revise(|state| match state {
            KeyState::Current => Some(KeyState::Old),
            KeyState::Next => Some(KeyState::Current),
            other => Some(other),
        });
        Ok(())
    }

    /// The third step: removes the old and the retired keys.
    ///
    /// # Errors
    /// There are none.
    pub fn drop_old(&mut self) -> Result<(), Fault> {
        if !self.has(KeyState::Old) && !self.has(KeyState::Retired) {
            return Err(out_of_order("has no old key to drop", "status"));
        }
        self.revise(|state| (state < KeyState::Old).then_some(state));
        Ok(())
    }

    /// Ends the trust in the old keys, but keeps them to open what they have sealed.
    pub fn retire_old(&mut self) {
        self.revise(|state| match state {
            KeyState::Old => Some(KeyState::Retired),
            other => Some(other),
        });
    }

    /// Changes the state of each key. `None` removes it.
    fn revise(&mut self, change: impl Fn(KeyState) -> Option<KeyState>) {
        let keys = std::mem::take(&mut self.keys).into_iter();
        self.keys = (keys.filter_map(|(state, key)| Some((change(state)?, key)))).collect();
        self.keys.sort_by_key(|(state, _)| *state);
        self.revision = self.revision.saturating_add(1);
    }

    pub(crate) fn current(&self) -> &Key {
        &self.keys[0].1
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter().map(|(_, key)| key)
    }

    pub(crate) fn trusted(&self) -> impl Iterator<Item = &Key> {
        let keys = self.keys.iter();
        keys.filter_map(|(state, key)| (*state != KeyState::Retired).then_some(key))
    }

    pub(crate) fn tag(&self) -> String {
        hex(&self.cluster[..TAG_LENGTH])
    }

    pub(crate) fn check_value(&self) -> &[u8] {
        &self.cluster[TAG_LENGTH..]
    }
}

fn out_of_order(reason: &str, command: &str) -> Fault {
    let message = format!("the key file {reason}");
    Fault::precondition(message).hint(format!("run `holdfast cluster-key {command}`"))
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        write!(text, "{byte:02x}").expect("a string takes every write");
    }
    text
}

fn bytes_of<const N: usize>(digits: &str) -> Option<Zeroizing<[u8; N]>> {
    if digits.len() != 2 * N || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let mut bytes = Zeroizing::new([0; N]);
    for (index, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * index..2 * index + 2)?, 16).ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::KeyState::{Current, Next, Old, Retired};
    use super::*;
    use holdfast_env::Env;

    fn first() -> KeyFile {
        KeyFile::parse(&format!("# production\r\n{} # 2026\r\n", "0a".repeat(32))).expect("a file")
    }

    fn add(file: &mut KeyFile) -> Result<(), Fault> {
        file.add(Env::system().entropy.as_ref())
    }

    #[test]
    fn the_steps_replace_the_key_and_keep_the_cluster() {
        let mut file = first();
        let old = file.current().id();
        let check = |file: &KeyFile, revision, expected: &[(KeyState, &String)]| {
            let stored = KeyFile::parse(&file.text()).expect("a file");
            assert_eq!(&stored, file);
            let expected: Vec<_> = expected
                .iter()
                .map(|&(state, key)| (state, key.clone()))
                .collect();
            assert_eq!((stored.revision(), stored.keys()), (revision, expected));
            assert_eq!(stored.cluster, first().cluster);
            assert!(stored.text().starts_with("# production\n# 2026\n"));
        };
        add(&mut file).expect("added");
        let new = file.keys()[1].1.clone();
        check(&file, 1, &[(Current, &old), (Next, &new)]);
        file.promote().expect("promoted");
        check(&file, 2, &[(Current, &new), (Old, &old)]);
        file.retire_old();
        check(&file, 3, &[(Current, &new), (Retired, &old)]);
        assert_eq!(file.trusted_ids(), std::slice::from_ref(&new));
        file.drop_old().expect("dropped");
        check(&file, 4, &[(Current, &new)]);
    }

    #[test]
    fn a_step_out_of_order_changes_nothing() {
        let mut file = first();
        assert!(file.promote().is_err() && file.drop_old().is_err());
        assert_eq!(file, first());
        add(&mut file).expect("added");
        let before = file.clone();
        assert!(add(&mut file).is_err() && file.drop_old().is_err());
        assert_eq!(file, before);
        file.promote().expect("promoted");
        assert!(file.promote().is_err());
        while add(&mut file).is_ok() {
            file.promote().expect("promoted");
        }
        assert_eq!(KeyFile::parse(&file.text()), Ok(file));
    }

    #[test]
    fn a_partly_copied_file_is_refused() {
        let mut file = first();
        add(&mut file).expect("added");
        file.promote().expect("promoted");
        let text = file.text();
        for length in 0..text.trim_end().len() {
            let part = text.get(..length).expect("ASCII");
            assert!(KeyFile::parse(part).is_err(), "{part}");
        }
    }

    #[test]
    fn an_error_names_the_line_and_no_key() {
        let a = "0a".repeat(32);
        let b = "0b".repeat(32);
        for (text, expected) in [
            (format!("{a}\n{b}"), "one current key"),
            (format!("old {a}"), "one current key"),
            (format!("{a}\nold {b}"), "last line"),
            (format!("{a}\nolder {b}"), "line 2"),
            (format!("{a}\ncluster {b} revision 1"), "line 2"),
            (format!("old {a}\n").repeat(17), "more than 16"),
        ] {
            let reason = KeyFile::parse(&text).expect_err(&text);
            assert!(reason.contains(expected), "{reason}");
            assert!(!reason.contains("0a0a") && !reason.contains("0b0b"));
        }
    }
}
