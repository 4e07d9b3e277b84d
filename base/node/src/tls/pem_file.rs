//! One PEM file, with certificates or a private key.

use holdfast_env::{Disk, decode_text};
use holdfast_types::Fault;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::io;
use zeroize::Zeroizing;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct PemFile {
    pub(super) path: String,
    pub(super) text: Zeroizing<String>,
}

impl PemFile {
    pub(super) fn read(disk: &dyn Disk, path: &str) -> Result<Self, Fault> {
        let bytes = disk.read(path).map_err(|error| {
            let hint = match error.kind() {
                io::ErrorKind::PermissionDenied => "give it to the user that runs this process",
                _ => "`holdfast cert --help` lists the files and shows how to make them",
            };
            Fault::not_found(format!("cannot read {path}: {error}")).hint(hint)
        })?;
        let text = decode_text(path, bytes).map_err(|_| {
            unusable(path, "it is not a PEM file")
                .hint("convert a DER file with `openssl x509 -inform der`")
        })?;
        Ok(Self {
            path: path.to_owned(),
            text: Zeroizing::new(text),
        })
    }

    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, Fault> {
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|_| {
            unusable(&self.path, "it holds no unencrypted PEM private key")
                .hint("remove a key's password with `openssl pkey`")
        })
    }

    /// Returns the certificates in the file: at least one.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Fault> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.text.as_bytes()).collect();
        all.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
            unusable(&self.path, "it holds no complete PEM certificate")
                .hint("a certificate begins with -----BEGIN CERTIFICATE-----")
        })
    }
}

pub(super) fn unusable(path: &str, reason: impl std::fmt::Display) -> Fault {
    let message = format!("cannot use {path}: {reason}");
    Fault::invalid(message)
}
