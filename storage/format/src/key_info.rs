//! The key info object: the keys that open a chain, and the chain's data key wrapped by each.
//!
//! The object is never encrypted and holds only wrapped keys. It is immutable: a change writes a
//! new object with the next number.

use bytes::Bytes;
use holdfast_types::{Digest, Fault, KeyId};
use std::fmt;
use std::str::FromStr;

use crate::envelope::DataKey;
use crate::wire::{Decoder, Encoder, corrupted};

const MAGIC: &[u8; 8] = b"HFKEYS\r\n";
const VERSION: u16 = 1;
const WHAT: &str = "a key info object";
/// The maximum length of a label.
const MAX_LABEL: usize = 2048;
/// The maximum length of a wrapped key, far above that of an RSA ciphertext.
const MAX_WRAPPED: usize = 8192;
const SALT_LENGTH: usize = 16;
const SEAL_LENGTH: usize = 32;
const DIGEST_LENGTH: usize = 32;
const KDF_ARGON2ID: u8 = 1;
const KDF_PBKDF2: u8 = 2;

/// The kind of key that wraps a data key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WrapKind {
    /// A key derived from a passphrase.
    Passphrase,
    /// AWS KMS.
    Aws,
    /// The transit engine of HashiCorp Vault or OpenBao.
    Vault,
    /// Google Cloud KMS.
    Gcp,
    /// Azure Key Vault.
    Azure,
    /// A PKCS#11 token.
    Pkcs11,
}

impl WrapKind {
    const ALL: [(u8, Self, &'static str); 6] = [
        (1, Self::Passphrase, "passphrase"),
        (2, Self::Aws, "aws-kms"),
        (3, Self::Vault, "vault"),
        (4, Self::Gcp, "gcp-kms"),
        (5, Self::Azure, "azure-kms"),
        (6, Self::Pkcs11, "pkcs11"),
    ];

    fn code(self) -> u8 {
        let found = Self::ALL.iter().find(|(_, kind, _)| *kind == self);
        found.map_or(0, |(code, ..)| *code)
    }
}

impl fmt::Display for WrapKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = Self::ALL.iter().find(|(_, kind, _)| kind == self);
        f.write_str(found.map_or("", |(.., name)| name))
    }
}

/// The function that derives a key from a passphrase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kdf {
    /// Argon2id, version 1.3.
    Argon2id {
        /// KiB of memory.
        memory_kib: u32,
        /// The number of passes over the memory.
        passes: u32,
        /// Lanes.
        lanes: u32,
    },
    /// PBKDF2 with HMAC-SHA256.
    Pbkdf2Sha256 {
        /// Iterations.
        iterations: u32,
    },
}

impl Kdf {
    /// The default: Argon2id with 64 MiB and three passes.
    pub const ARGON2ID: Self = Self::Argon2id {
        memory_kib: 64 << 10,
        passes: 3,
        lanes: 1,
    };
    /// PBKDF2-SHA256 with 600,000 iterations, for users who may not use anything else.
    pub const PBKDF2: Self = Self::Pbkdf2Sha256 {
        iterations: 600_000,
    };
    /// The maximum cost that a reader accepts from an object: 1 GiB, 16 passes and 16 lanes, or
    /// 10,000,000 iterations.
    const MAX_KDF_COST: (u32, u32, u32, u32) = (1 << 20, 16, 16, 10_000_000);

    /// Returns whether the parameters are within a reader's limits.
    fn is_within_bounds(&self) -> bool {
        let (max_memory, max_passes, max_lanes, max_iterations) = Self::MAX_KDF_COST;
        match *self {
            Self::Argon2id {
                memory_kib,
                passes,
                lanes,
            } => {
                (1..=max_passes).contains(&passes)
                    && (1..=max_lanes).contains(&lanes)
                    && memory_kib <= max_memory
                    && memory_kib >= lanes.saturating_mul(8)
            }
            Self::Pbkdf2Sha256 { iterations } => (1..=max_iterations).contains(&iterations),
        }
    }
}

impl fmt::Display for Kdf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Argon2id {
                memory_kib,
                passes,
                lanes,
            } => write!(f, "argon2id m={memory_kib} t={passes} p={lanes}"),
            Self::Pbkdf2Sha256 { iterations } => write!(f, "pbkdf2-sha256 i={iterations}"),
        }
    }
}

/// A data key, wrapped by one of the keys that open it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyWrap {
    /// The kind of the wrapping key.
    pub kind: WrapKind,
    /// Identifies the wrapping key, for display and lookup. Contains no secret.
    pub label: String,
    /// The derivation function and salt, for a passphrase.
    pub kdf: Option<(Kdf, [u8; SALT_LENGTH])>,
    /// The wrapped key, in the wrapper's own format.
    pub wrapped: Bytes,
}

impl KeyWrap {
    /// Returns the wrap's id for the command line: eight hexadecimal digits.
    #[must_use]
    pub fn id(&self) -> String {
        let digest = Digest::of(&self.wrapped);
        let digits = digest.0.iter().take(4);
        digits.map(|byte| format!("{byte:02x}")).collect()
    }

    fn encode(&self, out: &mut Encoder) -> Result<(), Fault> {
        let too_long = self.label.len() > MAX_LABEL || self.wrapped.len() > MAX_WRAPPED;
        if too_long || self.kdf.is_some() != (self.kind == WrapKind::Passphrase) {
            return Err(Fault::invalid(format!(
                "the name or wrapped value of key {} exceeds the size limit",
                self.label
            )));
        }
        out.u8(self.kind.code()).text(&self.label);
        match self.kdf {
            None => {}
            Some((
                Kdf::Argon2id {
                    memory_kib,
                    passes,
                    lanes,
                },
                salt,
            )) => {
                out.u8(KDF_ARGON2ID)
                    .u32(memory_kib)
                    .u32(passes)
                    .u32(lanes)
                    .raw(&salt);
            }
            Some((Kdf::Pbkdf2Sha256 { iterations }, salt)) => {
                out.u8(KDF_PBKDF2).u32(iterations).raw(&salt);
            }
        }
        out.bytes(&self.wrapped);
        Ok(())
    }

    fn decode(decoder: &mut Decoder<'_>) -> Result<Self, Fault> {
        let code = decoder.u8()?;
        let found = WrapKind::ALL.iter().find(|(known, ..)| *known == code);
        let (_, kind, _) =
            *found.ok_or_else(|| decoder.damaged("a wrapped key is of an unknown kind"))?;
        let label = decoder.text(MAX_LABEL)?.to_owned();
        let kdf = match kind {
            WrapKind::Passphrase => {
                let kdf = match decoder.u8()? {
                    KDF_ARGON2ID => Kdf::Argon2id {
                        memory_kib: decoder.u32()?,
                        passes: decoder.u32()?,
                        lanes: decoder.u32()?,
                    },
                    KDF_PBKDF2 => Kdf::Pbkdf2Sha256 {
                        iterations: decoder.u32()?,
                    },
                    _ => {
                        return Err(
                            decoder.damaged("a passphrase uses an unknown key derivation function")
                        );
                    }
                };
                if !kdf.is_within_bounds() {
                    return Err(
                        decoder.damaged("a passphrase's key derivation cost is out of range")
                    );
                }
                Some((kdf, decoder.array()?))
            }
            _ => None,
        };
        Ok(Self {
            kind,
            label,
            kdf,
            wrapped: Bytes::copy_from_slice(decoder.bytes(MAX_WRAPPED)?),
        })
    }
}

/// The wraps of a chain's data key. A change writes a new object with the next number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyInfo {
    /// The id of the data key that all wraps hold.
    pub key: KeyId,
    /// The directory of the chain's full.
    pub full: String,
    /// The sequence number within the chain, from 1. The object with the highest number is current.
    pub number: u32,
    /// The wraps. Any one is enough.
    pub wraps: Vec<KeyWrap>,
    /// Proof that the writer had the data key.
    signature: [u8; SEAL_LENGTH],
}

impl KeyInfo {
    /// The maximum number of wraps in a chain.
    pub const MAX_WRAPS: usize = 64;

    /// Creates and signs the key info for a chain.
    ///
    /// # Errors
    /// `InvalidArgument` if there are no wraps, too many, or one that is too long.
    pub fn new(
        key: &DataKey,
        full: impl Into<String>,
        number: u32,
        wraps: Vec<KeyWrap>,
    ) -> Result<Self, Fault> {
        if wraps.is_empty() || wraps.len() > Self::MAX_WRAPS {
            return Err(Fault::invalid(format!(
                "a chain must have 1 to {} keys, not {}",
                Self::MAX_WRAPS,
                wraps.len()
            )));
        }
        let mut info = Self {
            key: key.id(),
            full: full.into(),
            number,
            wraps,
            signature: [0; SEAL_LENGTH],
        };
        info.signature = key.sign_info(&info.signed()?)?;
        Ok(info)
    }

    /// Encodes everything before the signature.
    fn signed(&self) -> Result<Vec<u8>, Fault> {
        let mut out = Encoder::default();
        out.raw(MAGIC)
            .u16(VERSION)
            .u16(0)
            .raw(&self.key.0)
            .text(&self.full)
            .u32(self.number);
        out.list(&self.wraps, |out, wrap| wrap.encode(out))?;
        Ok(out.0)
    }

    /// Encodes the object.
    ///
    /// # Errors
    /// As [`KeyInfo::new`].
    pub fn encode(&self) -> Result<Bytes, Fault> {
        let mut out = Encoder(self.signed()?);
        out.raw(&self.signature);
        let digest = Digest::of(&out.0);
        out.digest(&digest);
        Ok(out.finish())
    }

    /// Decodes an object. Once the key is unwrapped, [`KeyInfo::check`] verifies that the object
    /// belongs to the chain.
    ///
    /// # Errors
    /// `Corrupted`, or `Unsupported` for another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let Some((body, digest)) = bytes.split_last_chunk::<DIGEST_LENGTH>() else {
            return Err(corrupted(WHAT, "it ends too early"));
        };
        if Digest::of(body).0 != *digest {
            return Err(corrupted(WHAT, "its digest does not match"));
        }
        let mut decoder = Decoder::new(body, WHAT);
        if decoder.raw(MAGIC.len())? != MAGIC {
            return Err(decoder.damaged("its header is not recognised"));
        }
        let version = decoder.u16()?;
        let flags = decoder.u16()?;
        if (version, flags) != (VERSION, 0) {
            return Err(Fault::unsupported(format!(
                "{WHAT} has format version {version}, and this build reads {VERSION}"
            ))
            .hint("use the version of holdfast that wrote it, or a newer one"));
        }
        let key = KeyId(decoder.array()?);
        let full = decoder.text(MAX_LABEL)?.to_owned();
        let number = decoder.u32()?;
        let wraps = decoder.list(KeyWrap::decode)?;
        if wraps.is_empty() || wraps.len() > Self::MAX_WRAPS {
            return Err(decoder.damaged("it has no wrapped keys, or too many"));
        }
        let signature = decoder.array()?;
        decoder.end()?;
        Ok(Self {
            key,
            full,
            number,
            wraps,
            signature,
        })
    }

    /// Checks that an unwrapped key matches this object's key id and signature.
    ///
    /// # Errors
    /// `Corrupted` if it does not, which means that the object was assembled from parts of others.
    pub fn check(&self, key: &DataKey) -> Result<(), Fault> {
        let signed = self.signed()?;
        if key.id() == self.key && key.is_signed(&signed, &self.signature) {
            Ok(())
        } else {
            Err(corrupted(WHAT, "it was not written with the chain's key"))
        }
    }
}

/// The name of a key info object under its full's `keys/`: `<number>.hfk`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyInfoName(pub u32);

impl fmt::Display for KeyInfoName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.hfk", self.0)
    }
}

impl FromStr for KeyInfoName {
    type Err = Fault;

    /// Parses a name. Accepts only the canonical spelling.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let number = text.strip_suffix(".hfk").and_then(|text| text.parse().ok());
        let name = number.filter(|number| *number > 0).map(Self);
        name.filter(|name| name.to_string() == text).ok_or_else(|| {
            Fault::invalid(format!(
                "\"{}\" is not the name of a key info object",
                text.escape_debug()
            ))
        })
    }
}
