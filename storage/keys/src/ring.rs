//! The keys that a user gave with a request.

use holdfast_format::Kdf;
use holdfast_types::{Fault, Secret};

use crate::kms::KmsUri;

/// The maximum length of a passphrase, in bytes.
const MAX_PASSPHRASE: usize = 4096;
/// The maximum number of KMS keys in a request.
const MAX_KMS: usize = 32;

/// The keys that open a chain, or that are to wrap its key. Any one of them opens it.
#[derive(Debug, Clone, Default)]
pub struct KeyRing {
    pub(crate) passphrase: Option<Secret>,
    pub(crate) kms: Vec<KmsUri>,
    /// The key derivation function for new passphrases.
    pub(crate) kdf: Option<Kdf>,
}

impl KeyRing {
    /// Parses a user's keys. An empty passphrase counts as absent.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid or duplicate URI, or an unknown key derivation function. No
    /// error quotes a secret.
    pub fn read(passphrase: Option<Secret>, kms: &[Secret], kdf: &str) -> Result<Self, Fault> {
        let passphrase = passphrase.filter(|passphrase| !passphrase.expose().is_empty());
        let length = passphrase
            .as_ref()
            .map_or(0, |secret| secret.expose().len());
        if length > MAX_PASSPHRASE || kms.len() > MAX_KMS {
            return Err(Fault::invalid(format!(
                "a passphrase can have at most {MAX_PASSPHRASE} bytes, and a backup at most {MAX_KMS} KMS keys"
            )));
        }
        let mut uris: Vec<KmsUri> = Vec::new();
        for text in kms {
            let uri: KmsUri = text.expose().parse()?;
            if uris.iter().any(|other| other.label() == uri.label()) {
                return Err(Fault::invalid(format!(
                    "the KMS key {} is given twice",
                    uri.label()
                )));
            }
            uris.push(uri);
        }
        let kdf = match kdf {
            "" => None,
            "argon2id" => Some(Kdf::ARGON2ID),
            "pbkdf2-sha256" => Some(Kdf::PBKDF2),
            other => {
                return Err(Fault::invalid(format!(
                    "\"{}\" is not a known key derivation function",
                    other.escape_debug()
                ))
                .hint("choose argon2id (the default) or pbkdf2-sha256"));
            }
        };
        if kdf.is_some() && passphrase.is_none() {
            return Err(Fault::invalid(
                "a key derivation function was chosen, but no passphrase was given",
            ));
        }
        Ok(Self {
            passphrase,
            kms: uris,
            kdf,
        })
    }

    /// Returns whether there is a passphrase.
    #[must_use]
    pub fn has_passphrase(&self) -> bool {
        self.passphrase.is_some()
    }

    /// Returns the [`KmsUri::label`] of each KMS key.
    #[must_use]
    pub fn kms_labels(&self) -> Vec<String> {
        let labels = self.kms.iter().map(KmsUri::label);
        labels.map(str::to_owned).collect()
    }

    /// Returns whether no key was given.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.passphrase.is_none() && self.kms.is_empty()
    }
}
