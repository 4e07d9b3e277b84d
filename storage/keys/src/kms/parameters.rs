//! The parameters of a KMS URI, and the error for an invalid URI.

use holdfast_types::{Fault, Secret};
use std::collections::BTreeMap;
use url::Url;

/// The hint for invalid URIs.
const FORMS: &str = "write aws:///KEY?REGION=R&…, gs:///projects/P/locations/L/keyRings/R/cryptoKeys/K?…, \
azure-kms:///KEY/VERSION?…, vault://HOST:PORT/transit/KEY?… or pkcs11:token=T;object=KEY?module-path=/L.so&…; docs/reference/ENCRYPTION.md has the parameters";

/// Builds the error for an invalid URI. It never quotes a value.
pub(super) fn invalid(message: impl Into<String>) -> Fault {
    Fault::invalid(message).hint(FORMS)
}

/// The parameters of a URI. Each is taken by name, and any that remain are unknown.
pub(super) struct KmsParameters {
    scheme: String,
    values: BTreeMap<String, String>,
    secrets: Vec<Secret>,
}

impl KmsParameters {
    pub(super) fn read(url: &Url) -> Result<Self, Fault> {
        let mut values = BTreeMap::new();
        for (name, value) in url.query_pairs() {
            if values
                .insert(name.to_string(), value.into_owned())
                .is_some()
            {
                return Err(invalid(format!(
                    "parameter {} is given twice in a {}: URI",
                    name.escape_debug(),
                    url.scheme()
                )));
            }
        }
        Ok(Self {
            scheme: url.scheme().to_owned(),
            values,
            secrets: Vec::new(),
        })
    }

    /// Takes an optional parameter. An empty value counts as absent.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.values.remove(name).filter(|value| !value.is_empty())
    }

    /// Takes a required parameter.
    pub(super) fn need(&mut self, name: &str) -> Result<String, Fault> {
        let scheme = &self.scheme;
        let missing = format!("a {scheme}: URI needs the parameter {name}");
        self.take(name).ok_or_else(|| invalid(missing))
    }

    /// Takes an optional secret parameter.
    pub(super) fn take_secret(&mut self, name: &str) -> Option<Secret> {
        let secret = Secret::new(self.take(name)?);
        self.secrets.push(secret.clone());
        Some(secret)
    }

    /// Takes a required secret parameter.
    pub(super) fn need_secret(&mut self, name: &str) -> Result<Secret, Fault> {
        let scheme = &self.scheme;
        let missing = format!("a {scheme}: URI needs the parameter {name}");
        self.take_secret(name).ok_or_else(|| invalid(missing))
    }

    /// Returns whether to use the process's own credentials.
    pub(super) fn is_implicit(&mut self) -> Result<bool, Fault> {
        match self.take("AUTH").as_deref() {
            None | Some("specified") => Ok(false),
            Some("implicit") => Ok(true),
            Some(_) => Err(invalid("AUTH must be specified (the default) or implicit")),
        }
    }

    /// Refuses parameters that contradict `AUTH=implicit`.
    pub(super) fn refuse_with_implicit(&mut self, names: &[&str]) -> Result<(), Fault> {
        match names.iter().find(|name| self.values.contains_key(**name)) {
            None => Ok(()),
            Some(name) => Err(invalid(format!(
                "{name} conflicts with AUTH=implicit, which uses the coordinators' own credentials"
            ))),
        }
    }

    pub(super) fn finish(self) -> Result<Vec<Secret>, Fault> {
        match self.values.keys().next() {
            None => Ok(self.secrets),
            Some(name) => Err(invalid(format!(
                "unknown parameter {} in a {}: URI",
                name.escape_debug(),
                self.scheme
            ))),
        }
    }
}
