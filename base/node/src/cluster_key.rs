//! The key that every process of a cluster reads from its own key file, and that seals what raft
//! may carry but not show.
//!
//! Sealing is deterministic (AES-256-GCM-SIV, RFC 8452, with a fixed nonce): the ledger compares
//! span bounds for equality, and the one thing a deterministic seal gives away, that two bounds are
//! equal, is what it needs to know. The purpose is bound as associated data, so that a sealed bound
//! is never accepted as a credential.
//!
//! While the key is being changed, the file holds several. The current one seals, and all open.

use holdfast_env::{Disk, Entropy};
use holdfast_types::mask::MaskSecret;
use holdfast_types::{ErrorCode, Fault, KeyId, ScramVerifier, SealPurpose, SealedBytes, UserName};
use parking_lot::{RwLock, RwLockReadGuard};
use std::sync::Arc;
use std::{fmt, io};
use zeroize::Zeroizing;

use crate::key_file::{KEY_LENGTH, Key, KeyFile};

const BOUND_PURPOSE: &[u8] = b"holdfast span bound v1";
const SECRET_PURPOSE: &[u8] = b"holdfast credential v1 for ";
const SCHEDULE_PURPOSE: &[u8] = b"holdfast keys of a schedule v1";
const DATA_KEY_PURPOSE: &[u8] = b"holdfast data key v1 of chain key ";
const VERIFIER_PURPOSE: &[u8] = b"holdfast password verifier v1 of user ";
const MASK_PURPOSE: &[u8] = b"holdfast masks of ";
const NOBODY_PURPOSE: &[u8] = b"holdfast salt of a user who is not there v1 ";
const AUTHORITY_PURPOSES: [&[u8]; 2] = [
    b"holdfast certificate authority v1, first half",
    b"holdfast certificate authority v1, second half",
];

/// The cluster key. Never printed. Clones are cheap, and all follow [`ClusterKey::reload`].
#[derive(Clone)]
pub struct ClusterKey {
    keys: Arc<RwLock<Keys>>,
    /// The path of its file; empty if it did not come from one.
    origin: Arc<str>,
}

struct Keys {
    file: KeyFile,
    /// Keys that have left the file while this process ran. They still open, so that running
    /// tasks end well and a key that was removed too early costs nothing.
    removed: Vec<Key>,
}

impl Keys {
    fn all(&self) -> impl Iterator<Item = &Key> {
        self.file.all().chain(&self.removed)
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

impl ClusterKey {
    fn new(file: KeyFile, origin: &str) -> Self {
        let removed = Vec::new();
        Self {
            keys: Arc::new(RwLock::new(Keys { file, removed })),
            origin: Arc::from(origin),
        }
    }

    /// Creates a key from 32 bytes.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; KEY_LENGTH]) -> Self {
        Self::new(KeyFile::of_first(Key::new(bytes)), "")
    }

    /// Reads a key file.
    ///
    /// # Errors
    /// The file is missing or is not a key file.
    pub fn read(disk: &dyn Disk, path: &str) -> Result<Self, Fault> {
        Ok(Self::new(KeyFile::read(disk, path)?, path))
    }

    /// Reads a key file, creating it with a random key if it does not exist.
    ///
    /// # Errors
    /// The file cannot be written, or is not a key file.
    pub fn read_or_create(
        disk: &dyn Disk,
        entropy: &dyn Entropy,
        path: &str,
    ) -> Result<Self, Fault> {
        let failed = |error: io::Error| {
            Fault::unavailable(format!("cannot write the cluster key file {path}: {error}"))
        };
        if !disk.exists(path).map_err(failed)? {
            disk.write_atomically(path, Key::random(entropy).digits().as_bytes())
                .map_err(failed)?;
        }
        Self::read(disk, path)
    }

    /// Reads the key file again. Returns whether it has changed.
    ///
    /// # Errors
    /// The file is unusable or belongs to another cluster. The keys stay as they were.
    pub(crate) fn reload(&self, disk: &dyn Disk) -> Result<bool, Fault> {
        let file = KeyFile::read(disk, &self.origin)?;
        let mut keys = self.keys.write();
        if file.check_value() != keys.file.check_value() || file.tag() != keys.file.tag() {
            let message = format!("{} now holds the key of another cluster", self.origin);
            return Err(Fault::new(ErrorCode::WrongCluster, message).hint(
                "restore the file from another machine of this cluster; to change the key, use `holdfast cluster-key`",
            ));
        }
        let has_changed = file != keys.file;
        let is_removed = |key: &&Key| file.all().all(|kept| kept != *key);
        let removed = keys.all().filter(is_removed).cloned().collect();
        *keys = Keys { file, removed };
        Ok(has_changed)
    }

    fn keys(&self) -> RwLockReadGuard<'_, Keys> {
        self.keys.read()
    }

    /// Returns the path of the key file, for messages; empty if the key did not come from a file.
    #[must_use]
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// The content of the key file, as last read.
    #[must_use]
    pub fn file(&self) -> KeyFile {
        self.keys().file.clone()
    }

    /// The id of the current key.
    #[must_use]
    pub fn id(&self) -> String {
        self.keys().file.current().id()
    }

    /// The current key alone. It does not follow the file.
    #[must_use]
    pub fn pinned(&self) -> Self {
        self.only(self.keys().file.current())
    }

    /// Each key whose holders are admitted, the current one first. They do not follow the file.
    #[must_use]
    pub fn trusted(&self) -> Vec<Self> {
        let keys = self.keys();
        keys.file.trusted().map(|key| self.only(key)).collect()
    }

    fn only(&self, key: &Key) -> Self {
        Self::new(KeyFile::of_first(key.clone()), &self.origin)
    }

    /// Identifies the cluster that a key file belongs to, and reveals nothing about its keys. It
    /// survives a change of the key.
    #[must_use]
    pub fn check_value(&self) -> Vec<u8> {
        self.keys().file.check_value().to_vec()
    }

    /// Twelve hexadecimal digits that name the cluster's own objects on other servers. They are the
    /// same for every process of the cluster, and survive a change of the key.
    #[must_use]
    pub fn tag(&self) -> String {
        self.keys().file.tag()
    }

    /// Derives the private key of the cluster's certificate authority.
    pub(crate) fn authority_seed(&self) -> Zeroizing<[u8; 32]> {
        let keys = self.keys();
        let mut seed = Zeroizing::new([0; 32]);
        let (halves, _) = seed.as_chunks_mut::<16>();
        for (half, purpose) in halves.iter_mut().zip(AUTHORITY_PURPOSES) {
            half.copy_from_slice(&Zeroizing::new(keys.file.current().mark(purpose)));
        }
        seed
    }

    fn seal(&self, purpose: &SealPurpose, clear: &[u8]) -> SealedBytes {
        let keys = self.keys();
        SealedBytes::from_sealed(keys.file.current().seal(&label(purpose), clear))
    }

    /// Returns the key that opens the bytes, and their content.
    fn try_keys(
        &self,
        purpose: &SealPurpose,
        sealed: &SealedBytes,
    ) -> Option<(Key, Zeroizing<Vec<u8>>)> {
        let keys = self.keys();
        let label = label(purpose);
        let open = |key: &Key| {
            (key.open(&label, sealed.as_bytes())).map(|plaintext| (key.clone(), plaintext))
        };
        keys.all().find_map(open)
    }

    fn open(
        &self,
        purpose: &SealPurpose,
        sealed: &SealedBytes,
    ) -> Result<Zeroizing<Vec<u8>>, Fault> {
        let opened = self.try_keys(purpose, sealed);
        opened
            .map(|(_, clear)| clear)
            .ok_or_else(|| self.missing_key(purpose))
    }

    /// The error is retryable, so that jobs wait for the right key file instead of failing.
    fn missing_key(&self, purpose: &SealPurpose) -> Fault {
        let (what, otherwise) = match purpose {
            SealPurpose::Bound => ("a span bound".to_owned(), "start the job again"),
            SealPurpose::DataKey(_) => (
                "the key of an encrypted chain".to_owned(),
                "start the job again",
            ),
            SealPurpose::Credential(address) => {
                (format!("the password for {address}"), "give it again")
            }
            SealPurpose::ScheduleKeys => (
                "the keys of a schedule".to_owned(),
                "give them again with `holdfast schedule update`",
            ),
            SealPurpose::Verifier(user) => (
                format!("the password of user {user}"),
                "set a new one with `holdfast user password`",
            ),
        };
        let file = match self.origin() {
            "" => "this process".to_owned(),
            path => format!("the key file {path}"),
        };
        let message = format!("{file} lacks the cluster key that sealed {what}");
        Fault::unavailable(message).hint(format!(
            "copy the newest key file to every machine, see `holdfast cluster-key status`; if \
             that key is lost, {otherwise}"
        ))
    }

    /// Returns the id of the key that sealed these bytes, if this process has it.
    #[must_use]
    pub fn sealed_by(&self, purpose: &SealPurpose, sealed: &SealedBytes) -> Option<String> {
        self.try_keys(purpose, sealed).map(|(key, _)| key.id())
    }

    /// Seals the same content with the current key.
    ///
    /// # Errors
    /// No key opens it.
    pub fn reseal(
        &self,
        purpose: &SealPurpose,
        sealed: &SealedBytes,
    ) -> Result<SealedBytes, Fault> {
        Ok(self.seal(purpose, &self.open(purpose, sealed)?))
    }

    /// Seals a key value used as a span bound. The empty key is the open end and stays empty.
    #[must_use]
    pub fn seal_bound(&self, key: &[u8]) -> SealedBytes {
        if key.is_empty() {
            SealedBytes::open_end()
        } else {
            self.seal(&SealPurpose::Bound, key)
        }
    }

    /// Opens a sealed bound.
    ///
    /// # Errors
    /// No key opens it.
    pub fn open_bound(&self, sealed: &SealedBytes) -> Result<Vec<u8>, Fault> {
        if sealed.is_open_end() {
            return Ok(Vec::new());
        }
        Ok(self.open(&SealPurpose::Bound, sealed)?.to_vec())
    }

    /// Seals a credential for the server at `address`. It opens for no other address, so changing a
    /// member's address cannot redirect its password.
    #[must_use]
    pub fn seal_secret(&self, address: &str, secret: &str) -> SealedBytes {
        let purpose = SealPurpose::Credential(address.to_owned());
        self.seal(&purpose, secret.as_bytes())
    }

    /// Opens a credential for the server at `address`.
    ///
    /// # Errors
    /// No key opens it for this address.
    pub fn open_secret(
        &self,
        address: &str,
        sealed: &SealedBytes,
    ) -> Result<Zeroizing<String>, Fault> {
        let opened = self.open(&SealPurpose::Credential(address.to_owned()), sealed)?;
        Ok(Zeroizing::new(
            String::from_utf8_lossy(&opened).into_owned(),
        ))
    }

    /// Seals the data key of an encrypted chain, so that the ledger can store it while a job needs
    /// it.
    #[must_use]
    pub fn seal_data_key(&self, id: KeyId, key: &[u8; KEY_LENGTH]) -> SealedBytes {
        self.seal(&SealPurpose::DataKey(id), key)
    }

    /// Opens a data key.
    ///
    /// # Errors
    /// No key opens it for this chain.
    pub fn open_data_key(
        &self,
        id: KeyId,
        sealed: &SealedBytes,
    ) -> Result<Zeroizing<Vec<u8>>, Fault> {
        self.open(&SealPurpose::DataKey(id), sealed)
    }

    /// Seals the user's keys for a schedule's backups, so that the ledger can store them while the
    /// schedule exists.
    #[must_use]
    pub fn seal_schedule_keys(&self, keys: &[u8]) -> SealedBytes {
        self.seal(&SealPurpose::ScheduleKeys, keys)
    }

    /// Opens the keys of a schedule.
    ///
    /// # Errors
    /// No key opens them.
    pub fn open_schedule_keys(&self, sealed: &SealedBytes) -> Result<Zeroizing<Vec<u8>>, Fault> {
        self.open(&SealPurpose::ScheduleKeys, sealed)
    }

    /// Seals a user's password verifier. It opens for no other user.
    #[must_use]
    pub fn seal_verifier(&self, user: &UserName, verifier: &ScramVerifier) -> SealedBytes {
        let text = Zeroizing::new(verifier.to_string());
        self.seal(&SealPurpose::Verifier(user.clone()), text.as_bytes())
    }

    /// Opens what a user's password is checked against.
    ///
    /// # Errors
    /// No key opens it for this user.
    pub fn open_verifier(
        &self,
        user: &UserName,
        sealed: &SealedBytes,
    ) -> Result<ScramVerifier, Fault> {
        let opened = self.open(&SealPurpose::Verifier(user.clone()), sealed)?;
        String::from_utf8_lossy(&opened).parse()
    }

    /// Returns the secret of a source's masks, which lasts as long as the key.
    #[must_use]
    pub fn derive_mask_secret(&self, source: &str) -> MaskSecret {
        let purpose = [MASK_PURPOSE, source.as_bytes()].concat();
        MaskSecret::derive(&self.keys().file.current().mark(&purpose))
    }

    /// What a client is told of a user who is not there: the same on every coordinator for as long
    /// as the key lasts, so that it cannot be told from the verifier of one who is.
    #[must_use]
    pub fn verifier_of_nobody(&self, user: &str) -> ScramVerifier {
        let purpose = [NOBODY_PURPOSE, user.as_bytes()].concat();
        ScramVerifier {
            iterations: ScramVerifier::MIN_ITERATIONS,
            salt: self.keys().file.current().mark(&purpose),
            stored_key: [0; 32],
            server_key: [0; 32],
        }
    }
}

/// The associated data of a seal.
fn label(purpose: &SealPurpose) -> Vec<u8> {
    match purpose {
        SealPurpose::Bound => BOUND_PURPOSE.to_vec(),
        SealPurpose::Credential(address) => [SECRET_PURPOSE, address.as_bytes()].concat(),
        SealPurpose::DataKey(id) => [DATA_KEY_PURPOSE, &id.0].concat(),
        SealPurpose::ScheduleKeys => SCHEDULE_PURPOSE.to_vec(),
        SealPurpose::Verifier(user) => [VERIFIER_PURPOSE, user.as_str().as_bytes()].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env_testing::MemoryDisk;

    #[test]
    fn a_key_file_is_read_however_it_was_saved() {
        let disk = MemoryDisk::new();
        let read = |text: &str| {
            disk.write_atomically("cluster.key", text.as_bytes())
                .expect("written");
            ClusterKey::read(&disk, "cluster.key")
        };
        let digits = "0a".repeat(KEY_LENGTH);
        let tag = ClusterKey::from_bytes(&[10; KEY_LENGTH]).tag();
        for text in [
            digits.clone(),
            format!("\u{feff}{digits}\r\n"),
            format!("{}\t\n\n", digits.to_uppercase()),
        ] {
            let key = read(&text).unwrap_or_else(|fault| panic!("{text:?}: {fault}"));
            assert_eq!(key.tag(), tag, "{text:?}");
        }
        let longer = format!("{digits}0a");
        let foreign = "ä".repeat(KEY_LENGTH);
        for text in ["", "0a", longer.as_str(), foreign.as_str()] {
            let fault = read(text).expect_err(text);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
        }
    }

    #[test]
    fn a_process_follows_its_file_through_a_change_of_the_key() {
        let disk = MemoryDisk::new();
        let write = |text: &str| {
            let written = disk.write_atomically("cluster.key", text.as_bytes());
            written.expect("written");
        };
        write(&"0a".repeat(KEY_LENGTH));
        let key = ClusterKey::read(&disk, "cluster.key").expect("a key");
        let first = key.pinned();
        let old_seal = key.seal_bound(b"account-17");

        // An operator skips the copies between the steps.
        let mut file = key.file();
        let entropy = holdfast_env::Env::system().entropy;
        file.add(entropy.as_ref()).expect("added");
        file.promote().expect("promoted");
        file.drop_old().expect("dropped");
        write(&file.text());
        assert_eq!(key.clone().reload(&disk), Ok(true));
        assert_eq!(key.reload(&disk), Ok(false));
        assert_eq!(key.tag(), first.tag());
        assert_eq!(key.check_value(), first.check_value());
        assert_eq!(first.seal_bound(b"account-17"), old_seal);
        assert_eq!(key.trusted().len(), 1);

        let purpose = SealPurpose::Bound;
        let new_seal = key.reseal(&purpose, &old_seal).expect("still opens");
        assert_eq!(key.sealed_by(&purpose, &old_seal), Some(first.id()));
        assert_eq!(key.sealed_by(&purpose, &new_seal), Some(key.id()));
        let restarted = ClusterKey::read(&disk, "cluster.key").expect("a key");
        assert_eq!(restarted.open_bound(&new_seal), Ok(b"account-17".to_vec()));
        let fault = restarted.open_bound(&old_seal).expect_err("dropped");
        assert!(fault.is_retryable() && fault.message.contains("cluster.key lacks"));

        for unusable in [String::new(), "0b".repeat(KEY_LENGTH)] {
            write(&unusable);
            assert!(key.reload(&disk).is_err());
            assert_eq!(key.file(), file);
        }
    }

    #[test]
    fn a_data_key_opens_as_that_of_its_chain_only() {
        let key = ClusterKey::from_bytes(&[7; 32]);
        let id = KeyId([1; 16]);
        let other = KeyId([2; 16]);
        let sealed = key.seal_data_key(id, &[9; 32]);
        assert!(!sealed.as_bytes().windows(8).any(|part| part == [9; 8]));
        let opened = key.open_data_key(id, &sealed).expect("opens");
        assert_eq!(opened.as_slice(), [9; 32]);
        assert!(key.open_data_key(other, &sealed).is_err());
        let cluster = ClusterKey::from_bytes(&[8; 32]);
        assert!(cluster.open_data_key(id, &sealed).is_err());
        assert!(key.open_data_key(id, &key.seal_bound(&[9; 32])).is_err());
    }

    #[test]
    fn the_keys_of_a_schedule_open_as_such_only() {
        let key = ClusterKey::from_bytes(&[7; 32]);
        let sealed = key.seal_schedule_keys(b"canary of a passphrase");
        assert!(!sealed.as_bytes().windows(6).any(|part| part == b"canary"));
        let opened = key.open_schedule_keys(&sealed).expect("opens");
        assert_eq!(opened.as_slice(), b"canary of a passphrase");
        let other = ClusterKey::from_bytes(&[8; 32]);
        let fault = other.open_schedule_keys(&sealed).expect_err("another key");
        assert_eq!(fault.code, ErrorCode::Unavailable);
        assert!(key.open_secret("", &sealed).is_err());
        assert!(
            key.open_schedule_keys(&key.seal_secret("", "canary"))
                .is_err()
        );
    }

    #[test]
    fn a_verifier_opens_for_its_user_only() {
        let key = ClusterKey::from_bytes(&[7; 32]);
        let (ann, bob): (UserName, UserName) = (
            "ann".parse().expect("a name"),
            "bob".parse().expect("a name"),
        );
        let verifier = ScramVerifier {
            iterations: 4096,
            salt: b"a salt".to_vec(),
            stored_key: [1; 32],
            server_key: [2; 32],
        };
        let sealed = key.seal_verifier(&ann, &verifier);
        assert!(!sealed.as_bytes().windows(5).any(|part| part == b"SCRAM"));
        assert_eq!(key.open_verifier(&ann, &sealed), Ok(verifier));
        let other = ClusterKey::from_bytes(&[8; 32]);
        for opened in [
            key.open_verifier(&bob, &sealed),
            other.open_verifier(&ann, &sealed),
            key.open_verifier(&ann, &key.seal_secret("ann", "x")),
        ] {
            assert_eq!(opened.expect_err("foreign").code, ErrorCode::Unavailable);
        }
    }

    #[test]
    fn who_is_not_there_always_has_the_same_salt() {
        let key = ClusterKey::from_bytes(&[7; 32]);
        let nobody = key.verifier_of_nobody("ann");
        assert_eq!(nobody, key.verifier_of_nobody("ann"));
        assert_eq!(nobody.salt.len(), crate::password::SALT_BYTES);
        assert_ne!(nobody.salt, key.verifier_of_nobody("bob").salt);
        let other = ClusterKey::from_bytes(&[8; 32]);
        assert_ne!(nobody.salt, other.verifier_of_nobody("ann").salt);
    }

    #[test]
    fn equal_bounds_seal_equally_and_open_again() {
        let key = ClusterKey::from_bytes(&[7; 32]);
        let sealed = key.seal_bound(b"account-17");
        assert_eq!(sealed, key.seal_bound(b"account-17"));
        assert_ne!(sealed, key.seal_bound(b"account-18"));
        assert!(
            !sealed
                .as_bytes()
                .windows(7)
                .any(|window| window == b"account")
        );
        assert_eq!(key.open_bound(&sealed), Ok(b"account-17".to_vec()));
        assert!(key.seal_bound(b"").is_open_end());
    }

    #[test]
    fn another_cluster_cannot_open_a_bound() {
        let sealed = ClusterKey::from_bytes(&[7; 32]).seal_bound(b"account-17");
        let fault = ClusterKey::from_bytes(&[8; 32])
            .open_bound(&sealed)
            .expect_err("wrong key");
        assert_eq!(fault.code, ErrorCode::Unavailable);
    }

    #[test]
    fn keys_can_be_compared_without_being_shown() {
        let check = |byte| ClusterKey::from_bytes(&[byte; 32]).check_value();
        assert_eq!(check(7), check(7));
        assert_ne!(check(7), check(8));
        assert_eq!(check(7).len(), 16);
    }

    #[test]
    fn a_credential_opens_for_its_address_only() {
        let key = ClusterKey::from_bytes(&[7; 32]);
        let sealed = key.seal_secret("postgres://h/db", "s3cret");
        assert!(!sealed.as_bytes().windows(6).any(|part| part == b"s3cret"));
        let opened = key.open_secret("postgres://h/db", &sealed);
        assert_eq!(opened.as_deref().map(String::as_str), Ok("s3cret"));
        let moved = key.open_secret("postgres://evil/db", &sealed);
        assert_eq!(
            moved.expect_err("another address").code,
            ErrorCode::Unavailable
        );
        let other = ClusterKey::from_bytes(&[8; 32]);
        assert!(other.open_secret("postgres://h/db", &sealed).is_err());
    }

    #[test]
    fn clusters_have_different_tags() {
        let tag = |byte| ClusterKey::from_bytes(&[byte; 32]).tag();
        assert_eq!(tag(7), tag(7));
        assert_ne!(tag(7), tag(8));
        assert_eq!(tag(7).len(), 12);
    }
}
