//! URIs that may refer to an external connection.

use holdfast_types::{ConnectionName, Fault};
use std::str::FromStr;
use url::Url;

use super::CollectionUri;
use super::parameters::invalid;

/// A URI as users write it: a store's URI, or `external://CONNECTION/PATH?PARAMETERS`. Its `Debug`
/// shows no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reference {
    Store(CollectionUri),
    /// A path below a connection's location.
    External(External),
}

/// A connection's name, with the path and parameters that follow it.
#[derive(Clone, PartialEq, Eq)]
pub struct External {
    pub connection: ConnectionName,
    /// The path below the connection's location. Empty for the location itself.
    path: String,
    /// Additional parameters, as they were written.
    query: String,
}

impl std::fmt::Debug for External {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "External({}/{})", self.connection, self.path)
    }
}

impl std::fmt::Display for External {
    /// Prints the reference as it was written, without its parameters.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "external://{}", self.connection)?;
        if self.path.is_empty() {
            Ok(())
        } else {
            write!(f, "/{}", self.path)
        }
    }
}

impl FromStr for Reference {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let text = text.trim();
        if !text.starts_with("external:") {
            return text.parse().map(Self::Store);
        }
        let url = Url::parse(text)
            .map_err(|error| invalid(format!("the collection's location is not a URI: {error}")))?;
        super::check_bare(&url)?;
        let connection = url.host_str().unwrap_or_default().parse()?;
        Ok(Self::External(External {
            connection,
            path: url.path().trim_matches('/').to_owned(),
            query: url.query().unwrap_or_default().to_owned(),
        }))
    }
}

impl External {
    /// Resolves the reference against the connection's URI. The reference's parameters are added to
    /// the connection's.
    ///
    /// # Errors
    /// As for parsing a URI. A parameter that both have is a duplicate.
    pub fn resolve(&self, connection: &str) -> Result<CollectionUri, Fault> {
        let (base, query) = connection.split_once('?').unwrap_or((connection, ""));
        let path = if self.path.is_empty() {
            String::new()
        } else {
            format!("/{}", self.path)
        };
        let queries: Vec<&str> = [query, &self.query]
            .into_iter()
            .filter(|query| !query.is_empty())
            .collect();
        let base = base.trim_end_matches('/');
        let text = if queries.is_empty() {
            format!("{base}{path}")
        } else {
            format!("{base}{path}?{}", queries.join("&"))
        };
        let resolved = text.parse::<CollectionUri>();
        resolved.map_err(|fault| fault.context(format_args!("connection {}", self.connection)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn external(text: &str) -> External {
        match text.parse().expect(text) {
            Reference::External(external) => external,
            Reference::Store(uri) => panic!("{uri}"),
        }
    }

    #[test]
    fn paths_and_parameters_are_added_to_the_connection() {
        let base = "s3://bucket/base/?AUTH=implicit&AWS_REGION=eu";
        let cases = [
            ("external://vault", "s3://bucket/base"),
            ("external://vault/", "s3://bucket/base"),
            ("external://vault/a/b/", "s3://bucket/base/a/b"),
            (
                "external://vault/a?HOLDFAST_LOCALITY=default",
                "s3://bucket/base/a",
            ),
        ];
        for (text, address) in cases {
            let found = external(text).resolve(base).expect(text);
            assert_eq!(found.to_string(), address);
            assert!(found.expose().contains("AUTH=implicit"));
        }
        for (text, shown) in [
            ("external://vault/?AWS_REGION=eu", "external://vault"),
            ("external://vault/a%20b/c/", "external://vault/a%20b/c"),
        ] {
            assert_eq!(external(text).to_string(), shown);
        }
        let fault = external("external://vault?AWS_REGION=us").resolve(base);
        let fault = fault.expect_err("twice");
        assert!(
            fault.message.contains("given twice") && fault.message.contains("vault"),
            "{fault}"
        );
        assert_eq!(
            external("external://v/x")
                .resolve("memory://m")
                .expect("legal")
                .to_string(),
            "memory://m/x"
        );
        assert!("external://".parse::<Reference>().is_err());
        assert!("external://a b/x".parse::<Reference>().is_err());
    }
}
