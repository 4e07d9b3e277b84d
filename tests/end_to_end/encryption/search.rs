//! Searches files for data that must never appear in them.

use holdfast_env::Env;
use holdfast_format::KeyInfo;
use holdfast_keys::{KeyRing, KeyService};
use holdfast_tests::{Cluster, list_files};
use holdfast_types::Secret;
use memchr::memmem;
use std::path::{Path, PathBuf};

pub(crate) fn holds(bytes: &[u8], secret: &[u8]) -> bool {
    memmem::find(bytes, secret).is_some()
}

/// Returns the data keys of all chains in a collection, decrypted with the passphrases.
async fn data_keys(place: &Path, passphrases: &[&str]) -> Vec<[u8; 32]> {
    let service = KeyService::new(Env::system());
    let mut keys = Vec::new();
    for path in list_files(place) {
        if path.extension().is_none_or(|end| end != "hfk") {
            continue;
        }
        let bytes = std::fs::read(&path).expect("is read");
        let info = KeyInfo::decode(&bytes).expect("sound");
        let mut opened = None;
        for passphrase in passphrases {
            let ring = KeyRing::read(Some(Secret::new(*passphrase)), &[], "").expect("legal");
            opened = opened.or(service.open(&info, &ring).await.ok());
        }
        let key = opened.unwrap_or_else(|| panic!("{} does not open", path.display()));
        keys.push(*key.expose());
    }
    keys
}

fn hexadecimal(bytes: &[u8]) -> Vec<u8> {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    digits.into_bytes()
}

/// Searches every file: logs, Raft logs, snapshots and the stores at `places`. Asserts that none
/// contains a secret or a chain key, and that the stores contain no row data.
pub(crate) async fn assert_nothing_is_seen(
    cluster: &Cluster,
    places: &[PathBuf],
    passphrases: &[&str],
    secrets: &[&str],
    rows: &[Vec<u8>],
) {
    let mut unseen: Vec<Vec<u8>> = (secrets.iter())
        .map(|secret| secret.as_bytes().to_vec())
        .collect();
    for place in places {
        for key in data_keys(place, passphrases).await {
            unseen.extend([key.to_vec(), hexadecimal(&key)]);
        }
    }
    assert!(unseen.len() > secrets.len(), "no chain is encrypted");
    let all = list_files(cluster.directory());
    assert!(all.len() > 20, "{all:?}");
    for path in &all {
        let bytes = std::fs::read(path).unwrap_or_default();
        for secret in &unseen {
            assert!(!holds(&bytes, secret), "{}: a secret", path.display());
        }
        // The members' own stores legitimately contain the rows.
        if places.iter().any(|place| path.starts_with(place)) {
            for row in rows {
                assert!(!holds(&bytes, row), "{}: {row:?}", path.display());
            }
        }
    }
}
