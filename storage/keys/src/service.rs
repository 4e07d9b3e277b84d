//! Gets a chain's data key from a user's keys.

use holdfast_env::Env;
use holdfast_format::{DataKey, Kdf, KeyInfo, KeyWrap, WrapKind};
use holdfast_types::{ErrorCode, Fault, Secret, fail_point};
use object_store::client::HttpClient;
use std::fmt;
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use crate::kms::{KmsEnvironment, KmsUri, UnwrapOutcome};
use crate::passphrase;
use crate::recent_keys::RecentKeys;
use crate::ring::KeyRing;
use crate::spellings::{normalised, spellings};

/// The maximum number of concurrent passphrase derivations. Each needs 64 MiB and about 0.2 s of
/// CPU time.
const DERIVED_AT_ONCE: usize = 2;
/// The maximum number of passphrases per chain. A wrong passphrase is tried against all of them.
const MAX_PASSPHRASES: usize = 8;

/// Creates, opens and re-wraps the data keys of chains.
pub struct KeyService {
    env: Env,
    environment: KmsEnvironment,
    deriving: Semaphore,
    opened: RecentKeys,
}

impl fmt::Debug for KeyService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyService").finish_non_exhaustive()
    }
}

impl KeyService {
    /// Creates a service that calls key management services over the network. URIs with
    /// `AUTH=implicit` use this process's identity. Nothing is contacted until a URI needs it.
    #[must_use]
    pub fn new(env: Env) -> Self {
        Self::with(env, KmsEnvironment::of_process())
    }

    /// Creates a service for tests. It uses this client, regardless of a URI's TLS settings.
    #[must_use]
    pub fn with_client(env: Env, client: HttpClient) -> Self {
        Self::with(env, KmsEnvironment::with_client(client))
    }

    fn with(env: Env, environment: KmsEnvironment) -> Self {
        Self {
            env,
            environment,
            deriving: Semaphore::new(DERIVED_AT_ONCE),
            opened: RecentKeys::default(),
        }
    }

    /// Generates the data key for a new chain whose full is in directory `full`, and wraps it with
    /// every given key. All must be reachable, because a key that does not wrap it now can never
    /// open it.
    ///
    /// # Errors
    /// The error of the first key that fails to wrap.
    pub async fn create(&self, full: &str, given: &KeyRing) -> Result<(DataKey, KeyInfo), Fault> {
        let mut secret = Zeroizing::new([0; DataKey::LENGTH]);
        self.env.entropy.fill(secret.as_mut());
        let key = DataKey::new(secret)?;
        let wraps = self.wrap(&key, given).await?;
        let info = KeyInfo::new(&key, full, 1, wraps)?;
        Ok((key, info))
    }

    /// Unwraps a chain's data key. One given key is enough, but all must belong to the chain,
    /// because a foreign key indicates a mistake by the user.
    ///
    /// # Errors
    /// `FailedPrecondition` if no key was given, none opens the chain, or one does not belong to
    /// it. `Unavailable` if a KMS that might open it does not respond. `Corrupted` if the key info
    /// was not signed with the data key.
    pub async fn open(&self, info: &KeyInfo, given: &KeyRing) -> Result<DataKey, Fault> {
        if given.is_empty() {
            return Err(Fault::precondition(format!(
                "the chain {} is encrypted, and no key was given",
                info.full
            ))
            .hint(format!(
                "the chain can be opened with {}; `holdfast protect` keeps its passphrase in \
                 ~/holdfast-NAME.passphrase, and an admin of the cluster can use schedule_keys",
                openers(info)
            )));
        }
        let mut opened: Option<DataKey> = None;
        let mut failures: Vec<Fault> = Vec::new();
        let mut is_mistaken = false;
        if let Some(passphrase) = &given.passphrase {
            match self.open_by_passphrase(info, passphrase).await? {
                Some(key) => opened = Some(key),
                None => {
                    is_mistaken = true;
                    failures.push(wrong_passphrase(info));
                }
            }
        }
        for uri in &given.kms {
            let is_listed = info
                .wraps
                .iter()
                .any(|wrap| wrap.kind == uri.kind() && wrap.label == uri.label());
            // Once the chain is open, its other keys need not be reachable. That is the purpose of
            // having several.
            if opened.is_some() && is_listed {
                continue;
            }
            match self.open_by_kms(info, uri).await {
                Ok(key) => opened = Some(key),
                Err(fault) if is_listed => failures.push(fault),
                Err(fault) => return Err(fault),
            }
        }
        match opened {
            // A wrong passphrase is an error even if another key opens the chain.
            Some(key) if !is_mistaken => {
                info.check(&key)?;
                Ok(key)
            }
            _ => Err(combined(failures)),
        }
    }

    /// Returns the next key info object, with wraps for further keys.
    ///
    /// # Errors
    /// `AlreadyExists` for a KMS key that already opens the chain, otherwise as
    /// [`KeyService::create`].
    pub async fn add(
        &self,
        key: &DataKey,
        info: &KeyInfo,
        further: &KeyRing,
    ) -> Result<KeyInfo, Fault> {
        let is_there = |uri: &&KmsUri| {
            info.wraps
                .iter()
                .any(|wrap| wrap.kind == uri.kind() && wrap.label == uri.label())
        };
        if let Some(uri) = further.kms.iter().find(is_there) {
            return Err(Fault::new(
                ErrorCode::AlreadyExists,
                format!("{} already opens the chain {}", uri.label(), info.full),
            ));
        }
        let mut wraps = info.wraps.clone();
        wraps.extend(self.wrap(key, further).await?);
        let passphrases = wraps
            .iter()
            .filter(|wrap| wrap.kind == WrapKind::Passphrase);
        if passphrases.count() > MAX_PASSPHRASES {
            return Err(Fault::new(
                ErrorCode::ResourceExhausted,
                format!("a chain can have at most {MAX_PASSPHRASES} passphrases"),
            )
            .hint("drop one with `holdfast keys remove`"));
        }
        next(key, info, wraps)
    }

    /// Returns the next key info object, without the wraps named by [`KeyWrap::id`] or by label.
    ///
    /// # Errors
    /// `NotFound` if there is no such wrap, `FailedPrecondition` if none would be left.
    pub fn leave_out(
        &self,
        key: &DataKey,
        info: &KeyInfo,
        to_remove: &[String],
    ) -> Result<KeyInfo, Fault> {
        let named = |wrap: &KeyWrap, name: &str| wrap.id() == name || wrap.label == name;
        for name in to_remove {
            let found = info.wraps.iter().filter(|wrap| named(wrap, name)).count();
            if found != 1 {
                return Err(Fault::not_found(format!(
                    "{found} keys of the chain {} are named {}",
                    info.full,
                    name.escape_debug()
                ))
                .hint("choose one by its id, which `holdfast keys show` lists"));
            }
        }
        let wraps: Vec<KeyWrap> = info
            .wraps
            .iter()
            .filter(|wrap| !to_remove.iter().any(|name| named(wrap, name)))
            .cloned()
            .collect();
        if wraps.is_empty() {
            return Err(Fault::precondition(format!(
                "the chain {} would have no key left",
                info.full
            ))
            .hint("add another key first, with `holdfast keys add`"));
        }
        next(key, info, wraps)
    }

    async fn wrap(&self, key: &DataKey, given: &KeyRing) -> Result<Vec<KeyWrap>, Fault> {
        let mut wraps = Vec::new();
        if let Some(passphrase) = &given.passphrase {
            let mut salt = [0; 16];
            self.env.entropy.fill(&mut salt);
            let kdf = given.kdf.unwrap_or_else(choose_default_kdf);
            let passphrase = normalised(passphrase);
            let key = key.clone();
            let work = move || passphrase::wrap(&passphrase, kdf, salt, &key);
            wraps.push(self.derive(work).await?);
        }
        for uri in &given.kms {
            let kms = uri.connect(&self.environment, &self.env)?;
            let wrapped = kms.wrap(&key.id().to_string(), key.expose()).await;
            wraps.push(KeyWrap {
                kind: uri.kind(),
                label: uri.label().to_owned(),
                kdf: None,
                wrapped: wrapped.map_err(|fault| uri.redact(fault))?,
            });
        }
        Ok(wraps)
    }

    async fn open_by_passphrase(
        &self,
        info: &KeyInfo,
        passphrase: &Secret,
    ) -> Result<Option<DataKey>, Fault> {
        let wraps: Vec<KeyWrap> = info
            .wraps
            .iter()
            .filter(|wrap| wrap.kind == WrapKind::Passphrase)
            .take(MAX_PASSPHRASES)
            .cloned()
            .collect();
        if wraps.is_empty() {
            return Err(Fault::precondition(format!(
                "the chain {} is not encrypted with a passphrase",
                info.full
            ))
            .hint(format!("the chain can be opened with {}", openers(info))));
        }
        let now = self.env.clock.monotonic();
        let mut recent = wraps.iter();
        if let Some(key) = recent.find_map(|wrap| self.opened.find(passphrase, wrap, now)) {
            return Ok(Some(key));
        }
        for spelling in spellings(passphrase) {
            for wrap in &wraps {
                let (spelling, own, id) = (spelling.clone(), wrap.clone(), info.key);
                let work = move || passphrase::unwrap(&spelling, &own, id);
                if let Some(key) = self.derive(work).await? {
                    self.opened.keep(passphrase, wrap, key.clone(), now);
                    return Ok(Some(key));
                }
            }
        }
        Ok(None)
    }

    async fn open_by_kms(&self, info: &KeyInfo, uri: &KmsUri) -> Result<DataKey, Fault> {
        let mut wraps: Vec<&KeyWrap> = info
            .wraps
            .iter()
            .filter(|wrap| wrap.kind == uri.kind())
            .collect();
        // Try the wrap with the same label first. Others may be the same key under another name,
        // such as an alias or a replica in another region.
        wraps.sort_by_key(|wrap| wrap.label != uri.label());
        if wraps.is_empty() {
            return Err(not_among(info, uri));
        }
        let kms = uri.connect(&self.environment, &self.env)?;
        for wrap in wraps {
            let opened = kms.unwrap(&info.key.to_string(), &wrap.wrapped).await;
            match opened.map_err(|fault| uri.redact(fault))? {
                UnwrapOutcome::Key(secret) => match DataKey::from_slice(&secret) {
                    Ok(key) if key.id() == info.key => return Ok(key),
                    _ => {}
                },
                UnwrapOutcome::NotMine => {}
            }
        }
        Err(not_among(info, uri))
    }

    /// Derives a key off the event loop, with limited concurrency.
    async fn derive<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let _permit = self.deriving.acquire().await;
        self.env.blocking(work).await
    }
}

fn next(key: &DataKey, info: &KeyInfo, wraps: Vec<KeyWrap>) -> Result<KeyInfo, Fault> {
    KeyInfo::new(
        key,
        info.full.as_str(),
        info.number.saturating_add(1),
        wraps,
    )
}

/// Describes the keys that open a chain, for errors.
fn openers(info: &KeyInfo) -> String {
    let names = info.wraps.iter().map(|wrap| match wrap.kind {
        WrapKind::Passphrase => "a passphrase (--passphrase-file)".to_owned(),
        _ => format!("--kms {}", wrap.label),
    });
    let mut names: Vec<String> = names.collect();
    names.dedup();
    names.join(" or ")
}

fn wrong_passphrase(info: &KeyInfo) -> Fault {
    Fault::precondition(format!(
        "the passphrase does not open the chain {}",
        info.full
    ))
    .hint(
        "the passphrase is wrong, or the key info object was modified; give the passphrase that \
         was in use when this chain began",
    )
}

fn not_among(info: &KeyInfo, uri: &KmsUri) -> Fault {
    Fault::precondition(format!(
        "{} is not one of the keys that the chain {} was encrypted with",
        uri.label(),
        info.full
    ))
    .hint(format!("the chain can be opened with {}", openers(info)))
}

/// Combines several errors into one, which is retryable if any of them is.
fn combined(failures: Vec<Fault>) -> Fault {
    let retryable = failures.iter().position(Fault::is_retryable);
    let mut failures = failures;
    if let Some(at) = retryable {
        failures.swap(0, at);
    }
    let mut failures = failures.into_iter();
    let Some(mut first) = failures.next() else {
        return Fault::internal("no key was tried");
    };
    for other in failures {
        first.message = format!("{}; {}", first.message, other.message);
    }
    first
}

/// Tests run thousands of commands, each of which derives a key.
fn choose_default_kdf() -> Kdf {
    if !fail_point::is_active("weak-keys") {
        return Kdf::ARGON2ID;
    }
    Kdf::Argon2id {
        memory_kib: 64,
        passes: 1,
        lanes: 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &str = "2026/12/01-100232.87";
    const CHEAP: Kdf = Kdf::Pbkdf2Sha256 { iterations: 10 };

    fn ring(passphrase: &str) -> KeyRing {
        KeyRing {
            passphrase: Some(Secret::new(passphrase)),
            kms: Vec::new(),
            kdf: Some(CHEAP),
        }
    }

    /// Returns key info as earlier releases wrote it, derived from the passphrase without
    /// normalisation.
    fn made_before(passphrase: &str) -> KeyInfo {
        let key = DataKey::from_slice(&[7; 32]).expect("32 bytes");
        let wrap = passphrase::wrap(&Secret::new(passphrase), CHEAP, [1; 16], &key);
        KeyInfo::new(&key, FULL, 1, vec![wrap.expect("wraps")]).expect("legal")
    }

    #[tokio::test]
    async fn a_chain_opens_however_its_passphrase_was_saved_then_and_now() {
        let service = KeyService::new(Env::system());
        let all = [
            "sch\u{f6}n",
            "scho\u{308}n",
            "\u{feff}sch\u{f6}n",
            "sch\u{f6}n ",
        ];
        for then in all {
            let (_, new) = service.create(FULL, &ring(then)).await.expect("wraps");
            for now in all {
                for (info, when) in [(&made_before(then), "before"), (&new, "now")] {
                    let opened = service.open(info, &ring(now)).await;
                    assert!(opened.is_ok(), "made {when} with {then:?}, given {now:?}");
                }
            }
            let other = service.open(&new, &ring("schon")).await;
            assert!(other.is_err(), "another passphrase");
        }
    }

    #[tokio::test]
    async fn every_older_chain_opens_with_the_passphrase_as_it_was_given() {
        let service = KeyService::new(Env::system());
        for given in [
            "\u{feff}",
            "  ",
            "\u{feff}\u{feff}horse",
            "\u{feff} horse\t\t",
            "sch\u{f6}nes\u{a0}Pferd  ",
            "\u{feff}scho\u{308}nes Pferd ",
        ] {
            let opened = service.open(&made_before(given), &ring(given)).await;
            assert!(opened.is_ok(), "{given:?}");
        }
    }
}
