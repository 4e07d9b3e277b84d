//! Removes secrets from URIs.

use url::Url;

/// The replacement for a secret.
const REDACTED: &str = "redacted";

/// The URI parameters that are shown, in lower case. All others count as secret, so a new store's
/// secret is never shown by mistake.
const SHOWN: [&str; 14] = [
    "auth",
    "aws_region",
    "aws_endpoint",
    "azure_account_name",
    "azure_environment",
    "azure_vault_name",
    "cockroach_locality",
    "holdfast_locality",
    "region",
    "s3_storage_class",
    "sslmode",
    "target_session_attrs",
    "connect_timeout",
    "version",
];

/// Returns the URI with `redacted` in place of its password and any other potential secret. Text
/// that is not a URI has no secrets and is kept.
pub(super) fn redacted(uri: &str) -> String {
    let Ok(mut url) = Url::parse(uri) else {
        // A malformed URI may still contain a password.
        return if uri.contains(['@', '?']) {
            REDACTED.to_owned()
        } else {
            uri.to_owned()
        };
    };
    if url.password().is_some() && url.set_password(Some(REDACTED)).is_err() {
        return REDACTED.to_owned();
    }
    if url.query().is_some() {
        let pairs: Vec<(String, String)> = url
            .query_pairs()
            .map(|(name, value)| {
                let is_shown = SHOWN.contains(&name.to_ascii_lowercase().as_str());
                let value = if is_shown {
                    value.into_owned()
                } else {
                    REDACTED.to_owned()
                };
                (name.into_owned(), value)
            })
            .collect();
        url.query_pairs_mut().clear().extend_pairs(pairs);
    }
    // `Url` appends a slash to a bare host. Remove it if the input had none.
    let text = url.to_string();
    match (text.strip_suffix('/'), uri.ends_with('/')) {
        (Some(bare), false) if url.query().is_none() => bare.to_owned(),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_secret_in_a_uri_is_not_shown() {
        for (uri, shown) in [
            ("file:///backups/bank", "file:///backups/bank"),
            (
                "s3://bucket/a?AWS_ACCESS_KEY_ID=k&AWS_SECRET_ACCESS_KEY=hush&AUTH=specified",
                "s3://bucket/a?AWS_ACCESS_KEY_ID=redacted&AWS_SECRET_ACCESS_KEY=redacted&AUTH=specified",
            ),
            (
                "postgres://backup:hush@h:5432/app",
                "postgres://backup:redacted@h:5432/app",
            ),
            (
                "postgres://backup@h/app?password=hush",
                "postgres://backup@h/app?password=redacted",
            ),
            (
                "gs://b/x?a_new_secret=hush",
                "gs://b/x?a_new_secret=redacted",
            ),
            ("127.0.0.1:7000", "127.0.0.1:7000"),
            ("external://name", "external://name"),
            ("://u:hush@h", "redacted"),
        ] {
            let text = redacted(uri);
            assert_eq!(text, shown, "{uri}");
            assert!(!text.contains("hush"));
        }
    }
}
