//! A chain's data key, and the keys derived from it.

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Prk};
use aws_lc_rs::hmac::{self, HMAC_SHA256};
use holdfast_types::{Digest, Fault, KeyId};
use std::fmt;
use std::sync::Arc;
use zeroize::Zeroizing;

const ID_INFO: &[u8] = b"holdfast key id v1";
const SALT_INFO: &[u8] = b"holdfast file salt v1";
const FILE_INFO: &[u8] = b"holdfast file key v1 aes-256-gcm";
const INFO_INFO: &[u8] = b"holdfast key info v1";

/// The random key of one chain. All its layers are encrypted with keys derived from it. Clones
/// share the key, which is never printed and is zeroed on drop.
#[derive(Clone)]
pub struct DataKey {
    id: KeyId,
    secret: Arc<Zeroizing<[u8; Self::LENGTH]>>,
    salting: Arc<hmac::Key>,
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKey({})", self.id)
    }
}

/// The length of an HKDF output, in bytes.
struct Length(usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

/// Derives key material for the purpose `info` into `out`.
fn derive(secret: &[u8], salt: &[u8], info: &[u8], out: &mut [u8]) -> Result<(), Fault> {
    let prk = if salt.is_empty() {
        Prk::new_less_safe(HKDF_SHA256, secret)
    } else {
        aws_lc_rs::hkdf::Salt::new(HKDF_SHA256, salt).extract(secret)
    };
    let failed = |_| Fault::internal("a key could not be derived");
    let info = [info];
    let okm = prk.expand(&info, Length(out.len())).map_err(failed)?;
    okm.fill(out).map_err(failed)
}

impl DataKey {
    /// The length of a key, in bytes.
    pub const LENGTH: usize = 32;

    /// Creates a key from 32 random bytes.
    ///
    /// # Errors
    /// `Internal` if the cipher library fails.
    pub fn new(secret: Zeroizing<[u8; Self::LENGTH]>) -> Result<Self, Fault> {
        let mut id = [0; 16];
        derive(secret.as_ref(), &[], ID_INFO, &mut id)?;
        let mut salting = Zeroizing::new([0; 32]);
        derive(secret.as_ref(), &[], SALT_INFO, salting.as_mut())?;
        Ok(Self {
            id: KeyId(id),
            salting: Arc::new(hmac::Key::new(HMAC_SHA256, salting.as_ref())),
            secret: Arc::new(secret),
        })
    }

    /// Creates a key from a slice.
    ///
    /// # Errors
    /// `Corrupted` if the slice is not 32 bytes long.
    pub fn from_slice(secret: &[u8]) -> Result<Self, Fault> {
        let mut bytes = Zeroizing::new([0; Self::LENGTH]);
        if secret.len() != Self::LENGTH {
            return Err(Fault::corrupted(format!(
                "a data key has {} bytes instead of {}",
                secret.len(),
                Self::LENGTH
            )));
        }
        bytes.copy_from_slice(secret);
        Self::new(bytes)
    }

    /// Returns the key's id.
    #[must_use]
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// Returns the secret bytes, for wrapping or sealing.
    #[must_use]
    pub fn expose(&self) -> &[u8; Self::LENGTH] {
        &self.secret
    }

    /// Derives the salt for an object's key from its path, length and content. Different content
    /// gets a different key, and rewriting the same content gives the same key. Two salts reveal
    /// only whether the same content was written twice to the same path.
    pub(super) fn salt(&self, path: &str, length: u64, digest: &Digest) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.salting);
        context.update(&digest.0);
        context.update(&length.to_le_bytes());
        context.update(path.as_bytes());
        let mut salt = [0; 32];
        let tag = context.sign();
        salt.iter_mut()
            .zip(tag.as_ref())
            .for_each(|(byte, tag)| *byte = *tag);
        salt
    }

    /// Derives the key of the object with this salt.
    pub(super) fn file_key(&self, salt: &[u8; 32]) -> Result<LessSafeKey, Fault> {
        let mut bytes = Zeroizing::new([0; 32]);
        derive(
            self.secret.as_ref().as_ref(),
            salt,
            FILE_INFO,
            bytes.as_mut(),
        )?;
        UnboundKey::new(&AES_256_GCM, bytes.as_ref())
            .map(LessSafeKey::new)
            .map_err(|_| Fault::internal("a key could not be created"))
    }

    /// Signs bytes, to prove that their writer had the key.
    pub(crate) fn sign_info(&self, bytes: &[u8]) -> Result<[u8; 32], Fault> {
        let mut signed = [0; 32];
        let tag = hmac::sign(&self.info_key()?, bytes);
        signed
            .iter_mut()
            .zip(tag.as_ref())
            .for_each(|(byte, tag)| *byte = *tag);
        Ok(signed)
    }

    /// Verifies a signature in constant time.
    pub(crate) fn is_signed(&self, bytes: &[u8], signature: &[u8]) -> bool {
        let key = self.info_key();
        key.is_ok_and(|key| hmac::verify(&key, bytes, signature).is_ok())
    }

    fn info_key(&self) -> Result<hmac::Key, Fault> {
        let mut bytes = Zeroizing::new([0; 32]);
        derive(
            self.secret.as_ref().as_ref(),
            &[],
            INFO_INFO,
            bytes.as_mut(),
        )?;
        Ok(hmac::Key::new(HMAC_SHA256, bytes.as_ref()))
    }
}
