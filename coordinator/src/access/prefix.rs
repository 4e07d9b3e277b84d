//! Allowed stores: whether a URI lies within a prefix that an admin allowed.
//!
//! The same comparison serves stores, connections and KMS keys. Any parameter may redirect a
//! request or borrow the cluster's own identity, so all must match, apart from a few known ones.

use holdfast_collection::Reference;
use holdfast_keys::KmsUri;
use holdfast_ledger::AllowedStore;
use holdfast_types::{Fault, SourceName};
use percent_encoding::percent_decode_str;
use std::cell::LazyCell;
use std::collections::BTreeSet;
use url::Url;
use zeroize::Zeroizing;

use super::rights::Rights;
use crate::core::Core;
use crate::location::Collection;

/// Credentials that a caller may add. Google's `CREDENTIALS` is left out, because it can name
/// endpoints.
const CREDENTIALS: [&str; 10] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AZURE_ACCOUNT_KEY",
    "AZURE_CLIENT_SECRET",
    "BEARER_TOKEN",
    "VAULT_ROLE_ID",
    "VAULT_SECRET_ID",
    "VAULT_TOKEN",
    "pin-value",
];
/// Parameters that only say which members' data a store takes.
const LOCALITIES: [&str; 2] = ["HOLDFAST_LOCALITY", "COCKROACH_LOCALITY"];
/// A parameter whose name contains any of these words may be secret, so a prefix never has such a
/// parameter.
const SECRET_WORDS: [&str; 6] = ["KEY", "SECRET", "TOKEN", "CREDENTIAL", "PASS", "PIN-VALUE"];
/// The schemes of KMS keys, apart from `gs:///`.
const KMS_SCHEMES: [&str; 7] = [
    "aws",
    "aws-kms",
    "azure-kms",
    "gcp-kms",
    "openbao",
    "pkcs11",
    "vault",
];
/// The URIs that a caller who is not an admin may name in one call.
const MAX_URIS: usize = 256;

/// A URI in the form in which it is compared.
#[derive(Debug, PartialEq, Eq)]
struct ComparableUri {
    scheme: String,
    authority: String,
    path: Vec<String>,
    parameters: BTreeSet<(String, String)>,
}

impl ComparableUri {
    /// Returns `None` for anything that a later parser might read differently.
    fn read(text: &str) -> Option<Self> {
        let text = text.trim();
        let url = Url::parse(text).ok()?;
        if text.contains(char::is_control) || url.authority().contains('@') {
            return None;
        }
        let path = percent_decode_str(url.path()).decode_utf8().ok()?;
        let is_odd = |c: char| c.is_control() || "\\%?#&".contains(c);
        let parts = path.split('/').filter(|part| !part.is_empty());
        let parts: Vec<String> = parts.map(str::to_owned).collect();
        let climbs = parts.iter().any(|part| matches!(part.trim(), "." | ".."));
        if climbs || path.contains(is_odd) || url.fragment().is_some() {
            return None;
        }
        let parameters = url.query_pairs().filter(|(name, value)| {
            let name: &str = name;
            !(CREDENTIALS.contains(&name)
                || LOCALITIES.contains(&name)
                || name == "AUTH" && value == "specified")
        });
        let parameters = parameters.map(|(name, value)| (name.into_owned(), value.into_owned()));
        Some(Self {
            scheme: url.scheme().to_owned(),
            authority: url.authority().to_owned(),
            path: parts,
            parameters: parameters.collect(),
        })
    }

    fn covers(&self, other: &Self) -> bool {
        (&self.scheme, &self.authority) == (&other.scheme, &other.authority)
            && other.path.starts_with(&self.path)
            && self.parameters == other.parameters
    }
}

/// Checks a prefix that an admin gives, and returns it in the spelling that is stored.
pub(super) fn normalize(text: &str) -> Result<String, Fault> {
    let invalid = |why: &str| {
        Fault::invalid(format!("the prefix {why}"))
            .hint("write external://NAME, or a URI without credentials such as s3://BUCKET/PATH")
    };
    let (Some(place), Ok(mut url)) = (ComparableUri::read(text), Url::parse(text.trim())) else {
        return Err(invalid("is not a plain URI"));
    };
    let is_secret = |name: &str| SECRET_WORDS.iter().any(|word| name.contains(word));
    let mut names = url.query_pairs().map(|(name, _)| name.to_uppercase());
    if names.any(|name| is_secret(&name)) || is_secret_in_path(&url) {
        return Err(invalid("holds credentials"));
    }
    let scheme = place.scheme.as_str();
    if !(KMS_SCHEMES.contains(&scheme) || scheme == "gs" && place.authority.is_empty()) {
        text.parse::<Reference>()?;
    }
    let path = url.path().trim_end_matches('/').to_owned();
    if !path.is_empty() || !place.authority.is_empty() {
        url.set_path(&path);
    }
    url.set_query(None);
    if !place.parameters.is_empty() {
        url.query_pairs_mut().extend_pairs(&place.parameters);
    }
    Ok(url.into())
}

/// A PKCS#11 URI has attributes in its path.
fn is_secret_in_path(url: &Url) -> bool {
    url.scheme() == "pkcs11" && url.path().contains("pin-")
}

/// Requires every URI to lie within a store that is allowed for a scope that `fits`.
pub(super) fn check(
    core: &Core,
    rights: &Rights,
    uris: &[Zeroizing<String>],
    fits: impl Fn(Option<&str>) -> bool,
) -> Result<(), Fault> {
    if uris.is_empty() {
        return Ok(());
    }
    if uris.len() > MAX_URIS {
        let message = format!("a request names at most {MAX_URIS} stores and KMS keys");
        return Err(Fault::invalid(message));
    }
    let prefixes: Vec<String> = core.replica.read(|ledger| {
        let stores = ledger.allowed_stores();
        let stores = stores.filter(|store| fits(store.source.as_ref().map(SourceName::as_str)));
        stores.map(|store| store.prefix.clone()).collect()
    });
    let allowed: Vec<ComparableUri> = prefixes
        .iter()
        .filter_map(|prefix| ComparableUri::read(prefix))
        .collect();
    // Jobs and sources show a store by its address, and users paste that back.
    let addresses = LazyCell::new(|| {
        let stores = prefixes
            .iter()
            .map(|prefix| Collection::to_read(core, prefix, &[]));
        stores
            .filter_map(|store| ComparableUri::read(&store.ok()?.to_string()))
            .collect::<Vec<_>>()
    });
    for uri in uris {
        let place = ComparableUri::read(uri);
        let is_in = |allowed: &[ComparableUri]| {
            place
                .as_ref()
                .is_some_and(|place| allowed.iter().any(|prefix| prefix.covers(place)))
        };
        if !(is_in(&allowed) || is_bare_address(uri) && is_in(&addresses)) {
            let needed = format!("an admin to allow {} for the source", redact_uri(uri));
            return Err(rights.denied(needed).hint(
                "`holdfast store list` shows what is allowed; parameters other than credentials must match too",
            ));
        }
    }
    Ok(())
}

/// Whether a URI only names a store. With credentials of its own, it could drop parameters that the
/// admin required, such as the region or an object lock.
fn is_bare_address(uri: &str) -> bool {
    matches!(uri.parse(), Ok(Reference::Store(store)) if store.is_address())
}

/// Whether an allowed store leads through this connection.
pub(super) fn uses_connection(store: &AllowedStore, name: &str) -> bool {
    ComparableUri::read(&store.prefix)
        .is_some_and(|prefix| prefix.scheme == "external" && prefix.authority == name)
}

/// A URI without its credentials, for errors and the audit log.
pub(super) fn redact_uri(uri: &str) -> String {
    // A mistyped URI may have its credentials in the path.
    let path = uri.split('?').next().unwrap_or_default();
    let shown = match uri.parse::<Reference>() {
        _ if path.contains(['&', '@']) || path.to_uppercase().contains("%3F") => None,
        Ok(Reference::Store(store)) => Some(store.to_string()),
        Ok(Reference::External(external)) => Some(external.to_string()),
        Err(_) => uri.parse::<KmsUri>().ok().map(|key| key.label().to_owned()),
    };
    shown.unwrap_or_else(|| "(a malformed URI)".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn covers(prefix: &str, uri: &str) -> bool {
        let prefix = ComparableUri::read(&normalize(prefix).expect(prefix)).expect(prefix);
        ComparableUri::read(uri).is_some_and(|place| prefix.covers(&place))
    }

    #[test]
    fn an_address_with_credentials_is_not_bare() {
        assert!(is_bare_address("s3://b/x"));
        assert!(!is_bare_address(
            "s3://b/x?AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=s"
        ));
    }

    #[test]
    fn a_prefix_covers_what_lies_below_it() {
        for (prefix, uri) in [
            ("s3://b/x/", "s3://b/x"),
            (
                "s3://b",
                "s3://b/x/y?AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=s&AUTH=specified",
            ),
            (
                "s3://b/x?AUTH=implicit",
                "s3://b/x/y?HOLDFAST_LOCALITY=default&AUTH=implicit",
            ),
            ("external://vault", "external://vault/shop"),
            ("file:///backups", "file:///backups//shop/"),
            (
                "vault://kms.example:8200/transit",
                "vault://kms.example:8200/transit/k?VAULT_TOKEN=t",
            ),
            (
                "gs:///projects/p",
                "gs:///projects/p/locations/l?BEARER_TOKEN=t",
            ),
        ] {
            assert!(covers(prefix, uri), "{prefix} {uri}");
        }
    }

    #[test]
    fn a_prefix_covers_nothing_else() {
        for (prefix, uri) in [
            ("s3://b/x", "s3://b/xy"),
            ("s3://b", "s3://bb"),
            ("s3://b/x", "s3://b"),
            ("s3://b/x", "gs://b/x"),
            ("s3://b/x", "s3://b/x/../y"),
            ("s3://b/x", "s3://b/x/%2e%2e/y"),
            ("s3://b/x", "s3://b/x/..%2Fy"),
            ("s3://b/x", "s3://b/x?AUTH=implicit"),
            ("s3://b/x", "s3://b/x?AWS_ENDPOINT=https://other.example"),
            ("s3://b/x?AWS_ENDPOINT=https://own.example", "s3://b/x"),
            (
                "s3://b/x?AUTH=implicit",
                "s3://b/x?AUTH=implicit&ASSUME_ROLE=r",
            ),
            ("gs://b", "gs://b/x?CREDENTIALS=e30="),
            ("external://vault", "external://vault2"),
            (
                "external://vault",
                "external://vault?AWS_ENDPOINT=https://other.example",
            ),
            ("external://vault", "external://vault/a\\..\\..\\b"),
            ("external://vault", "external://vault/a\ns3://other"),
            ("file:///backups", "file:///backups/../etc"),
            (
                "vault://kms.example/transit",
                "vault://kms.example/transit/%252e%252e/sys",
            ),
            (
                "vault://kms.example/transit",
                "vault://kms.example:1/transit/k",
            ),
            (
                "pkcs11:token=t;object=k?module-path=/a.so",
                "pkcs11:token=t;object=k?module-path=/b.so",
            ),
        ] {
            assert!(!covers(prefix, uri), "{prefix} {uri}");
        }
    }

    #[test]
    fn secrets_are_neither_stored_nor_shown() {
        for uri in [
            "s3://b/x?AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=canary",
            "s3://b/x?AWS_SECRET_ACESS_KEY=canary",
            "s3://b/x&AWS_SECRET_ACCESS_KEY=canary",
            "s3://b/x%3FAWS_SECRET_ACCESS_KEY=canary",
            "s3://a:canary@b/x",
            "external://vault?BEARER_TOKEN=canary",
            "vault://kms.example/transit/k?VAULT_TOKEN=canary",
            "canary",
        ] {
            let fault = normalize(uri).expect_err(uri);
            assert!(
                !format!("{fault} {}", redact_uri(uri)).contains("canary"),
                "{uri}"
            );
        }
        assert_eq!(normalize(" s3://b/x/ ").as_deref(), Ok("s3://b/x"));
        assert!(normalize("ftp://host/x").is_err());
    }
}
