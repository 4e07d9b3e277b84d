//! Chooses the stores and keys with which a page reads a source's backups.

use holdfast_client::v1;

use crate::context::Context;

/// The collections with backups of a source, and those of its schedules. A new cluster has no
/// record of the backups that its schedules' collections already hold.
pub(crate) fn known_collections(
    source: &v1::Source,
    schedules: &[v1::Schedule],
) -> Vec<Vec<String>> {
    let mut all: Vec<Vec<String>> = source
        .collections
        .iter()
        .map(|collection| collection.stores.clone())
        .collect();
    for schedule in schedules {
        if all
            .iter()
            .all(|stores| stores.first() != Some(&schedule.into))
        {
            let stores = std::iter::once(&schedule.into).chain(schedule.locality_stores.values());
            all.push(stores.cloned().collect());
        }
    }
    all
}

/// The keys that the reader has typed, or else those of `schedule` if that is not 0.
pub(crate) fn keys(cx: &Context, schedule: u64) -> Option<v1::EncryptionKeys> {
    let mut keys = v1::EncryptionKeys::default();
    match (cx.raw_param("passphrase"), cx.param("kms")) {
        ("", "") if schedule == 0 => return None,
        ("", "") => keys.schedule = schedule,
        ("", kms) => keys.kms = vec![kms.to_owned()],
        (passphrase, _) => keys.passphrase = passphrase.to_owned(),
    }
    Some(keys)
}

pub(crate) fn first_and_others(stores: &[String]) -> (String, Vec<String>) {
    let mut stores = stores.iter().cloned();
    (stores.next().unwrap_or_default(), stores.collect())
}

/// Returns a URI without its parameters. A mistyped one may have credentials in its path.
pub(crate) fn without_secrets(uri: &str) -> &str {
    let address = uri.split('?').next().unwrap_or_default();
    if address.contains(['@', '&']) && !address.starts_with("file:") {
        "URI"
    } else {
        address
    }
}
