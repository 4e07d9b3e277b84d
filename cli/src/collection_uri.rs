//! Formats a collection's URI for display, without its secrets.

use holdfast_collection::{Reference, Scheme};

/// Returns a collection's URI for display, without anything that might be secret.
pub(crate) fn place_of(uri: &str) -> String {
    match uri.parse::<Reference>() {
        Ok(Reference::Store(uri)) => uri.to_string(),
        Ok(Reference::External(_)) | Err(_) => {
            let end = uri.find('?').unwrap_or(uri.len());
            uri.get(..end).unwrap_or_default().to_owned()
        }
    }
}

/// Formats a collection as a user would type it: a directory as its path, a store as its URI with
/// secrets redacted.
pub(crate) fn typed_collection(uri: &str) -> String {
    match uri.parse::<Reference>() {
        Ok(Reference::Store(uri)) if uri.scheme() == Scheme::File => uri.place().to_owned(),
        Ok(Reference::Store(uri)) => uri.redacted(),
        Ok(Reference::External(_)) | Err(_) => place_of(uri),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collections_are_shown_as_they_are_typed() {
        for (uri, expected) in [
            ("file:///backups/my%20shop", "/backups/my shop"),
            (
                "external://vault/b?AWS_SECRET_ACCESS_KEY=s3cret",
                "external://vault/b",
            ),
            ("memory://m", "memory://m"),
        ] {
            assert_eq!(typed_collection(uri), expected);
        }
        let secret = "s3://b/x?AWS_ACCESS_KEY_ID=id&AWS_SECRET_ACCESS_KEY=s3cret";
        let shown = typed_collection(secret);
        assert!(
            shown.starts_with("s3://b/x?") && !shown.contains("s3cret"),
            "{shown}"
        );
    }
}
