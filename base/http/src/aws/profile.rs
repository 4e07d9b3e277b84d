//! The AWS settings of this process: its `AWS_*` variables, and the profile that they select.

use aws_config::profile::ProfileSet;
use aws_runtime::env_config::EnvConfigValue;
use aws_runtime::env_config::file::EnvConfigFiles;
use aws_types::os_shim_internal::{Env as Variables, Fs};
use futures::FutureExt;
use holdfast_env::Disk;
use holdfast_types::Fault;
use object_store::Certificate;
use std::fmt;
use url::Url;

use crate::describe_causes;

const CA_BUNDLE: &str = "AWS_CA_BUNDLE";
/// The profile that is selected without `AWS_PROFILE`. It need not exist.
const DEFAULT_PROFILE: &str = "default";

/// A service that can have an endpoint of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AwsService {
    /// The object store.
    S3,
    /// The key management service.
    Kms,
    /// The token service.
    Sts,
}

impl AwsService {
    fn id(self) -> &'static str {
        match self {
            Self::S3 => "S3",
            Self::Kms => "KMS",
            Self::Sts => "STS",
        }
    }
}

/// The settings that `AUTH=implicit` uses. A variable comes before the profile's setting.
pub struct AwsProfile {
    variables: Variables,
    profiles: ProfileSet,
}

impl fmt::Debug for AwsProfile {
    /// Omits the settings, because they include keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AwsProfile({})", self.name())
    }
}

impl AwsProfile {
    /// Reads the process's variables and files. It blocks.
    ///
    /// # Errors
    /// `FailedPrecondition` if a file is malformed, or `AWS_PROFILE` names no profile.
    pub fn load() -> Result<Self, Fault> {
        let variables = Variables::real();
        let disk = Fs::real();
        let files = EnvConfigFiles::default();
        // The SDK selects a profile without a name if the variable is empty.
        let selected = read_variable("AWS_PROFILE").unwrap_or_else(|| DEFAULT_PROFILE.to_owned());
        let loaded = aws_config::profile::load(&disk, &variables, &files, Some(selected.into()))
            .now_or_never()
            .ok_or_else(|| Fault::internal("the AWS SDK did not read its files at once"))?;
        let profiles = loaded.map_err(|error| {
            let cause = describe_causes(&error);
            Fault::precondition(format!("the AWS configuration cannot be read: {cause}"))
                .hint("correct the file; `aws configure list` reads it in the same way")
        })?;
        let name = profiles.selected_profile();
        if name != DEFAULT_PROFILE && profiles.get_profile(name).is_none() {
            let message = format!("AWS_PROFILE names the profile \"{name}\", which does not exist");
            return Err(Fault::precondition(message).hint(
                "add it to the ~/.aws/config of the user that runs holdfast, or set AWS_CONFIG_FILE and AWS_SHARED_CREDENTIALS_FILE to files that this user can read",
            ));
        }
        Ok(Self {
            variables,
            profiles,
        })
    }

    pub(super) fn name(&self) -> &str {
        self.profiles.selected_profile()
    }

    pub(super) fn assumes_role(&self) -> bool {
        self.profiles.get("role_arn").is_some()
    }

    /// Returns the region, if one is set.
    #[must_use]
    pub fn find_region(&self) -> Option<String> {
        read_variable("AWS_REGION").or_else(|| self.find_setting("AWS_DEFAULT_REGION", "region"))
    }

    /// Returns a service's custom endpoint without a final slash, if one is set.
    ///
    /// # Errors
    /// `FailedPrecondition` if it is not an HTTP address.
    pub fn find_endpoint(&self, service: AwsService) -> Result<Option<String>, Fault> {
        let is_ignored = self
            .find_setting(
                "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
                "ignore_configured_endpoint_urls",
            )
            .is_some_and(|switch| switch.eq_ignore_ascii_case("true"));
        if is_ignored {
            return Ok(None);
        }
        let setting = EnvConfigValue::new()
            .env("AWS_ENDPOINT_URL")
            .profile("endpoint_url")
            .service_id(service.id());
        let Some((endpoint, origin)) = setting.load(&self.variables, Some(&self.profiles)) else {
            return Ok(None);
        };
        let is_address = Url::parse(&endpoint)
            .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.password().is_none());
        if !is_address {
            let message = format!("the AWS endpoint in {origin} is not an address");
            return Err(Fault::precondition(message).hint("write it as https://HOST[:PORT]"));
        }
        Ok(Some(endpoint.trim_end_matches('/').to_owned()))
    }

    /// Returns the certificates of `AWS_CA_BUNDLE` or `ca_bundle` in PEM format, or no bytes.
    ///
    /// # Errors
    /// `FailedPrecondition` if the file cannot be read or has no certificates.
    pub fn read_ca_bundle(&self, disk: &dyn Disk) -> Result<Vec<u8>, Fault> {
        match self.find_setting(CA_BUNDLE, "ca_bundle") {
            Some(path) => read_certificates(disk, &path),
            None => Ok(Vec::new()),
        }
    }

    fn find_setting(&self, variable: &str, key: &str) -> Option<String> {
        let setting = EnvConfigValue::new().env(variable).profile(key);
        let (value, _) = setting.load(&self.variables, Some(&self.profiles))?;
        Some(value.into_owned())
    }
}

/// Returns the certificates of `AWS_CA_BUNDLE` for a URI that has its own keys, or no bytes. Such a
/// URI does not depend on the environment, so an unusable file is only logged.
#[must_use]
pub fn read_ca_bundle_variable(disk: &dyn Disk) -> Vec<u8> {
    let Some(path) = read_variable(CA_BUNDLE) else {
        return Vec::new();
    };
    read_certificates(disk, &path).unwrap_or_else(|fault| {
        tracing::warn!(%fault, "ignoring {CA_BUNDLE}");
        Vec::new()
    })
}

/// Returns a variable of the process, unless it is empty.
pub(super) fn read_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn read_certificates(disk: &dyn Disk, path: &str) -> Result<Vec<u8>, Fault> {
    let unusable = |why: &str| {
        Fault::precondition(format!("the AWS certificate bundle {path} {why}"))
            .hint("set AWS_CA_BUNDLE, or the profile's ca_bundle, to a readable PEM file")
    };
    let pem = disk
        .read(path)
        .map_err(|error| unusable(&format!("cannot be read: {error}")))?;
    match Certificate::from_pem_bundle(&pem) {
        Ok(certificates) if !certificates.is_empty() => Ok(pem),
        _ => Err(unusable("has no certificates")),
    }
}
