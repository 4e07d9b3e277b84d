//! The keys of encrypted chains. They are obtained when a request arrives, encrypted with the
//! cluster key for the ledger, and decrypted for the leader's own work. A user's secrets are
//! discarded with the request. Only a schedule keeps them, encrypted, for its future runs.

use bytes::Bytes;
use holdfast_collection::CollectionStore;
use holdfast_format::{DataKey, Envelope, KeyInfo};
use holdfast_keys::KeyRing;
use holdfast_node::ClusterKey;
use holdfast_proto::v1;
use holdfast_types::{ChainKey, Fault, LayerPath, ScheduleKeys, Secret, full_subdir};
use prost::Message;
use std::time::Duration;
use zeroize::Zeroizing;

use crate::core::Core;

/// The timeout for obtaining keys. It expires before the client stops waiting.
const KEY_REQUEST_TIMEOUT: Duration = Duration::from_secs(45);

/// Parses the keys of a request.
pub(crate) fn read_ring(given: Option<v1::EncryptionKeys>) -> Result<KeyRing, Fault> {
    let given = given.unwrap_or_default();
    if given.schedule != 0 {
        let message = "a schedule's keys can only restore, verify or show a backup";
        return Err(Fault::invalid(message).hint("give a passphrase or a KMS key"));
    }
    let kms: Vec<Secret> = given.kms.into_iter().map(Secret::new).collect();
    KeyRing::read(Some(Secret::new(given.passphrase)), &kms, &given.kdf)
}

async fn in_time<T>(
    ring: &KeyRing,
    asking: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    // A passphrase needs only this machine, which may be busy.
    if ring.kms_labels().is_empty() {
        return asking.await;
    }
    match tokio::time::timeout(KEY_REQUEST_TIMEOUT, asking).await {
        Ok(answer) => answer,
        Err(_) => Err(Fault::unavailable(format!(
            "the key management services did not answer within {} s",
            KEY_REQUEST_TIMEOUT.as_secs()
        ))
        .hint("check that the coordinators can reach them")),
    }
}

/// Creates the key of a new chain, in the form for the ledger. Returns `None` if the chain is not
/// to be encrypted.
pub(crate) async fn new_chain(
    core: &Core,
    full: &str,
    given: &KeyRing,
) -> Result<Option<ChainKey>, Fault> {
    if given.is_empty() {
        return Ok(None);
    }
    let (key, info) = in_time(given, core.keys.create(full, given)).await?;
    Ok(Some(ChainKey {
        info: info.encode()?.to_vec(),
        ..sealed(core, &key)
    }))
}

fn sealed(core: &Core, key: &DataKey) -> ChainKey {
    let cluster_key = &core.config.cluster_key;
    ChainKey {
        id: key.id(),
        sealed: cluster_key.seal_data_key(key.id(), key.expose()),
        info: Vec::new(),
    }
}

/// A collection handle that reads the layers of one chain, and the chain's key for the ledger.
pub(crate) struct OpenChain {
    pub(crate) store: CollectionStore,
    pub(crate) key: Option<ChainKey>,
}

/// Opens the chain of a full. A missing key is an error. So is an unneeded key, because the user
/// then wrongly believes that the chain is encrypted.
pub(crate) async fn open_chain(
    core: &Core,
    store: &CollectionStore,
    full: &str,
    given: &KeyRing,
) -> Result<OpenChain, Fault> {
    let what = format!("looking for the keys of {full} in {}", store.uri());
    let info = core.bounded(what, store.key_info(full)).await?;
    let Some(info) = info else {
        return if given.is_empty() {
            Ok(OpenChain {
                store: store.clone(),
                key: None,
            })
        } else {
            Err(Fault::precondition(format!(
                "the chain {full} is not encrypted, and a key was given"
            ))
            .hint("leave the key out, or take a full backup to start a new, encrypted chain"))
        };
    };
    let key = in_time(given, core.keys.open(&info, given)).await?;
    Ok(OpenChain {
        key: Some(sealed(core, &key)),
        store: store.with_envelope(Envelope::Sealed(key)),
    })
}

/// Returns the data key and key info of a chain that must be encrypted. Verifies that the key is
/// the chain's own, because anyone who can write to the collection could have planted another key
/// info object.
pub(crate) async fn open_keys(
    core: &Core,
    store: &CollectionStore,
    full: &str,
    given: &KeyRing,
) -> Result<(DataKey, KeyInfo), Fault> {
    let what = format!("looking for the keys of {full} in {}", store.uri());
    let info = core.bounded(&what, store.key_info(full)).await?;
    let info = info.ok_or_else(|| {
        Fault::precondition(format!("the chain {full} is not encrypted"))
            .hint("take a full backup to start a new, encrypted chain")
    })?;
    let key = in_time(given, core.keys.open(&info, given)).await?;
    let sealed = store.with_envelope(Envelope::Sealed(key.clone()));
    let path = LayerPath::full(full);
    core.bounded(what, sealed.load_layer(&path)).await?;
    Ok((key, info))
}

/// Returns a schedule's keys in the form for the ledger, or `None` if none were given. Tests the
/// keys, so that errors are reported when the schedule is created and not at its first run.
pub(crate) async fn for_schedule(
    core: &Core,
    given: Option<v1::EncryptionKeys>,
) -> Result<Option<ScheduleKeys>, Fault> {
    let Some(given) = given else { return Ok(None) };
    let bytes = Zeroizing::new(given.encode_to_vec());
    let ring = read_ring(Some(given))?;
    if ring.is_empty() {
        return Ok(None);
    }
    let full = full_subdir(core.env.clock.now());
    let (_, info) = in_time(&ring, core.keys.create(&full, &ring)).await?;
    // A KMS may allow a role to wrap but not unwrap, and then no incremental could follow.
    if !ring.has_passphrase() {
        in_time(&ring, core.keys.open(&info, &ring)).await?;
    }
    Ok(Some(ScheduleKeys {
        passphrase: ring.has_passphrase(),
        kms: ring.kms_labels(),
        sealed: core.config.cluster_key.seal_schedule_keys(&bytes),
    }))
}

/// Decrypts a schedule's keys to the form in which they were given.
pub(crate) fn open_schedule_keys(
    cluster_key: &ClusterKey,
    keys: &ScheduleKeys,
) -> Result<v1::EncryptionKeys, Fault> {
    let bytes = cluster_key.open_schedule_keys(&keys.sealed)?;
    v1::EncryptionKeys::decode(bytes.as_slice()).map_err(|_| {
        // Omit the decoding error, because the bytes are secret.
        Fault::corrupted("the keys of a schedule are not readable")
            .hint("give the schedule its keys again with `holdfast schedule update`")
    })
}

/// Returns the envelope for the objects of a job's chain.
pub(crate) fn envelope(
    cluster_key: &ClusterKey,
    key: Option<&ChainKey>,
) -> Result<Envelope, Fault> {
    let Some(key) = key else {
        return Ok(Envelope::Clear);
    };
    let secret = cluster_key.open_data_key(key.id, &key.sealed)?;
    DataKey::from_slice(&secret).map(Envelope::Sealed)
}

/// Writes a new chain's key info, with the claim and before any other object, so that no
/// undecryptable object can exist.
pub(crate) async fn note_keys(
    store: &CollectionStore,
    path: &LayerPath,
    key: Option<&ChainKey>,
) -> Result<(), Fault> {
    match key {
        Some(key) if !key.info.is_empty() => {
            let info = Bytes::copy_from_slice(&key.info);
            store.put_key_info(&path.full, 1, info).await
        }
        _ => Ok(()),
    }
}

/// Opens a chain with a request's keys, or else with the first of the former keys that works.
pub(crate) async fn open_by_any(
    core: &Core,
    store: &CollectionStore,
    subdir: &str,
    keys: &KeyRing,
    former: &[KeyRing],
) -> Result<(OpenChain, usize), Fault> {
    let fault = match open_chain(core, store, subdir, keys).await {
        Ok(open) => return Ok((open, 0)),
        Err(fault) => fault,
    };
    for (number, ring) in (1..).zip(former) {
        if let Ok(open) = open_chain(core, store, subdir, ring).await {
            return Ok((open, number));
        }
    }
    Err(fault)
}
