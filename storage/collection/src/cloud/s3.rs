//! Amazon S3 and compatible services.

use holdfast_http::aws::{AwsLogin, AwsProfile, AwsService, RoleChain, read_ca_bundle_variable};
use holdfast_types::{AwsRole, Fault, aws_domain};
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider, Checksum,
};
use std::sync::Arc;
use url::Url;

use super::object_lock::{LockingConnector, ObjectLock};
use super::s3_store::S3Store;
use super::{ClientContext, check_host_part, is_implicit, is_plain, missing, refused, retry};
use crate::uri::CollectionUri;
use crate::uri::parameters::{Parameters, invalid, name};

/// The client's configuration key for server-side encryption.
const ENCRYPTION_SETTING: &str = "aws_server_side_encryption";
const DEFAULT_REGION: &str = "us-east-1";
/// The domain that the client assumes for every region.
const CLIENT_DOMAIN: &str = "amazonaws.com";
const MANAGED_KEYS: &str = "aws:kms";
const ENCRYPTIONS: [&str; 2] = ["AES256", MANAGED_KEYS];
const CLASSES: [&str; 9] = [
    "STANDARD",
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER",
    "DEEP_ARCHIVE",
    "OUTPOSTS",
    "GLACIER_IR",
];
const LOCK_MODES: [&str; 2] = ["GOVERNANCE", "COMPLIANCE"];
const CHECKSUMS: [&str; 3] = ["crc64nvme", "sha256", "none"];
/// The maximum retention in days. S3 accepts a hundred years.
const MAX_LOCK_DAYS: u64 = 36_500;

/// The validated settings of a URI.
#[derive(Debug)]
pub(super) struct S3Settings<'a> {
    implicit: bool,
    region: Option<String>,
    endpoint: Option<String>,
    sts: Option<String>,
    path_style: Option<bool>,
    encryption: Option<(&'static str, Option<&'a str>)>,
    checksum: Option<Checksum>,
    /// The checksums to try if the service rejects the first.
    other_checksums: Vec<Option<Checksum>>,
    lock: Option<ObjectLock>,
    roles: Vec<AwsRole>,
}

impl<'a> S3Settings<'a> {
    pub(super) fn read(uri: &'a CollectionUri) -> Result<Self, Fault> {
        let given = uri.parameters();
        let secrets = [name::ACCESS_KEY, name::SECRET_KEY, name::SESSION_TOKEN];
        let implicit = is_implicit(given, &secrets)?;
        given.require(name::ACCESS_KEY, name::SECRET_KEY)?;
        given.require(name::SECRET_KEY, name::ACCESS_KEY)?;
        given.require(name::SESSION_TOKEN, name::ACCESS_KEY)?;
        given.exclude(name::S3_CLASS, name::STORAGE_CLASS)?;
        for class in [name::S3_CLASS, name::STORAGE_CLASS] {
            given.word(class, &CLASSES)?;
        }
        let endpoint = given.endpoint(name::AWS_ENDPOINT)?;
        // A self-hosted service has its own token service, usually at the same address.
        let sts = given.endpoint(name::STS_ENDPOINT)?.or(endpoint);
        let lock = lock(given)?;
        Ok(Self {
            implicit,
            region: given.get(name::REGION).map(str::to_owned),
            endpoint: endpoint.map(str::to_owned),
            sts: sts.map(str::to_owned),
            path_style: given.switch(name::PATH_STYLE)?,
            encryption: encryption(given)?,
            checksum: checksum(given, lock.is_some())?,
            other_checksums: list_other_checksums(given, lock.is_some()),
            lock,
            roles: match given.get(name::ASSUME_ROLE) {
                None => Vec::new(),
                Some(chain) => AwsRole::parse_chain(chain).ok_or_else(|| {
                    invalid(format!(
                        "{} must be ROLE[;external_id=ID], or a comma-separated list of these",
                        name::ASSUME_ROLE
                    ))
                })?,
            },
        })
    }

    /// Takes the region and the endpoints that the URI leaves open from the process's settings.
    fn complete_from(&mut self, profile: &AwsProfile) -> Result<(), Fault> {
        if self.region.is_none() {
            self.region = profile.find_region();
        }
        if self.endpoint.is_none() {
            self.endpoint = profile.find_endpoint(AwsService::S3)?;
        }
        if self.sts.is_none() && !self.roles.is_empty() {
            self.sts = profile.find_endpoint(AwsService::Sts)?;
        }
        Ok(())
    }

    fn region(&self) -> &str {
        self.region.as_deref().unwrap_or(DEFAULT_REGION)
    }

    /// Self-hosted services rarely have a host name for each bucket. Amazon's certificate does not
    /// cover a host prefix with dots.
    fn uses_path_style(&self, bucket: &str) -> bool {
        let by_default = self.endpoint.is_some() || bucket.contains('.');
        self.path_style.unwrap_or(by_default)
    }

    /// Returns the bucket's endpoint, if it differs from the client's default.
    fn bucket_endpoint(&self, bucket: &str) -> Result<Option<String>, Fault> {
        let amazon;
        let endpoint = match (self.endpoint.as_deref(), aws_domain(self.region())) {
            (Some(endpoint), _) => endpoint,
            (None, CLIENT_DOMAIN) => return Ok(None),
            (None, domain) => {
                amazon = format!("https://s3.{}.{domain}", self.region());
                &amazon
            }
        };
        if self.uses_path_style(bucket) {
            return Ok(Some(endpoint.to_owned()));
        }
        let unfit = || {
            invalid(format!(
                "{} does not allow the bucket name as a host prefix: set {}=true",
                name::AWS_ENDPOINT,
                name::PATH_STYLE
            ))
        };
        let mut url = Url::parse(endpoint).map_err(|_| unfit())?;
        let host = format!("{bucket}.{}", url.host_str().unwrap_or_default());
        url.set_host(Some(&host)).map_err(|_| unfit())?;
        Ok(Some(url.as_str().trim_end_matches('/').to_owned()))
    }
}

fn encryption(given: &Parameters) -> Result<Option<(&'static str, Option<&str>)>, Fault> {
    let mode = given.word(name::ENCRYPTION, &ENCRYPTIONS)?;
    let key = given.get(name::ENCRYPTION_KEY);
    match (mode, key) {
        (None, None) => Ok(None),
        (Some(MANAGED_KEYS), Some(key)) => Ok(Some((MANAGED_KEYS, Some(key)))),
        (Some(MANAGED_KEYS), None) => Err(invalid(format!(
            "{}={MANAGED_KEYS} requires {}",
            name::ENCRYPTION,
            name::ENCRYPTION_KEY
        ))),
        (Some(mode), None) => Ok(Some((mode, None))),
        (_, Some(_)) => Err(invalid(format!(
            "{} requires {}={MANAGED_KEYS}",
            name::ENCRYPTION_KEY,
            name::ENCRYPTION
        ))),
    }
}

fn checksum(given: &Parameters, is_locked: bool) -> Result<Option<Checksum>, Fault> {
    given.exclude(name::SKIP_CHECKSUM, name::CHECKSUM)?;
    let skips = given.switch(name::SKIP_CHECKSUM)? == Some(true);
    let checksum = match given.word(name::CHECKSUM, &CHECKSUMS)? {
        _ if skips => None,
        Some("none") => None,
        Some("sha256") => Some(Checksum::SHA256),
        _ => Some(Checksum::CRC64NVME),
    };
    match checksum {
        None if is_locked => Err(invalid(format!(
            "{} requires checksums, because S3 needs one for every locked object",
            name::LOCK_MODE
        ))),
        checksum => Ok(checksum),
    }
}

/// Returns the alternatives to the default checksum. Without any checksum, TLS or the signature of
/// the body still protects a write on its way. A checksum that the URI names has no alternative.
fn list_other_checksums(given: &Parameters, is_locked: bool) -> Vec<Option<Checksum>> {
    if given.get(name::CHECKSUM).is_some() || given.get(name::SKIP_CHECKSUM).is_some() {
        Vec::new()
    } else if is_locked {
        vec![Some(Checksum::SHA256)]
    } else {
        vec![Some(Checksum::SHA256), None]
    }
}

fn lock(given: &Parameters) -> Result<Option<ObjectLock>, Fault> {
    given.require(name::LOCK_MODE, name::LOCK_DAYS)?;
    given.require(name::LOCK_DAYS, name::LOCK_MODE)?;
    let (Some(mode), Some(days)) = (
        given.word(name::LOCK_MODE, &LOCK_MODES)?,
        given.get(name::LOCK_DAYS),
    ) else {
        return Ok(None);
    };
    let days = days.parse().ok();
    let days = days.filter(|days| (1..=MAX_LOCK_DAYS).contains(days));
    let days = days.ok_or_else(|| {
        invalid(format!(
            "{} must be a number of days from 1 to {MAX_LOCK_DAYS}",
            name::LOCK_DAYS
        ))
    })?;
    Ok(Some(ObjectLock { mode, days }))
}

/// Creates a client for the bucket.
pub(super) fn open(uri: &CollectionUri, context: &ClientContext) -> Result<S3Store, Fault> {
    let mut settings = S3Settings::read(uri)?;
    let profile = if settings.implicit {
        context.check_implicit()?;
        Some(AwsProfile::load()?)
    } else {
        None
    };
    let ca_bundle = match &profile {
        Some(profile) => {
            settings.complete_from(profile)?;
            profile.read_ca_bundle(&*context.disk)?
        }
        None => read_ca_bundle_variable(&*context.disk),
    };
    let context = &context.trusting(&ca_bundle);
    context.check_endpoint(settings.endpoint.as_deref())?;
    context.check_endpoint(settings.sts.as_deref())?;
    check_host_part(name::REGION, settings.region())?;
    check_host_part("the bucket name", uri.bucket())?;
    let endpoint = settings.bucket_endpoint(uri.bucket())?;
    let is_plain_http = endpoint.as_deref().is_some_and(is_plain);
    let client = context.client(endpoint.as_deref())?;
    let credentials = credentials(uri, context, &settings, profile.as_ref())?;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(uri.bucket())
        .with_region(settings.region())
        .with_virtual_hosted_style_request(!settings.uses_path_style(uri.bucket()))
        .with_client_options(client)
        .with_http_connector(context.connector.clone())
        .with_retry(retry())
        // Over TLS the body needs no signature, which would cost more than everything else
        // together. Stored data has its own checksum.
        .with_unsigned_payload(!is_plain_http)
        .with_credentials(Arc::clone(&credentials));
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    if let Some((mode, key)) = settings.encryption {
        builder = match key {
            Some(key) => builder.with_sse_kms_encryption(key),
            None => {
                let setting: AmazonS3ConfigKey = ENCRYPTION_SETTING
                    .parse()
                    .map_err(|error| refused(uri, &error))?;
                builder.with_config(setting, mode)
            }
        };
    }
    if let Some(lock) = settings.lock {
        let connector = LockingConnector::new(
            context.connector.clone(),
            lock,
            credentials,
            settings.region(),
            Arc::clone(&context.clock),
        );
        builder = builder.with_http_connector(connector);
    }
    S3Store::build(builder, settings.checksum, settings.other_checksums)
        .map_err(|error| refused(uri, &error))
}

/// Returns the signing credentials: the given keys or the process's own, or the last role of the
/// chain that is assumed with them.
fn credentials(
    uri: &CollectionUri,
    context: &ClientContext,
    settings: &S3Settings<'_>,
    profile: Option<&AwsProfile>,
) -> Result<AwsCredentialProvider, Fault> {
    let given = uri.parameters();
    let region = settings.region();
    let login = match (given.get(name::ACCESS_KEY), profile) {
        (Some(key_id), _) => AwsLogin::Keys(AwsCredential {
            key_id: key_id.to_owned(),
            secret_key: given.get(name::SECRET_KEY).unwrap_or_default().to_owned(),
            token: given.get(name::SESSION_TOKEN).map(str::to_owned),
        }),
        (None, Some(profile)) => AwsLogin::Implicit {
            region: profile.find_region().unwrap_or_else(|| region.to_owned()),
            client: context.login_client(uri)?,
        },
        (None, None) => {
            return Err(missing(
                uri,
                "give AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AUTH=implicit",
            ));
        }
    };
    let clock = Arc::clone(&context.clock);
    if settings.roles.is_empty() {
        return Ok(login.into_provider(None, clock));
    }
    let endpoint = match &settings.sts {
        Some(endpoint) => endpoint.clone(),
        None => format!("https://sts.{region}.{}", aws_domain(region)),
    };
    let roles = RoleChain {
        roles: settings.roles.clone(),
        region: region.to_owned(),
        client: context.http(uri, Some(&endpoint))?,
        endpoint,
    };
    Ok(login.into_provider(Some(roles), clock))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::StoreOptions;
    use holdfast_env::Env;

    fn uri(text: &str) -> CollectionUri {
        text.parse().expect(text)
    }

    #[test]
    fn a_bucket_stands_in_the_path_or_before_the_host() {
        let endpoint = |more: &str| {
            let uri = uri(&format!(
                "s3://b/x?AWS_ENDPOINT=https%3A%2F%2Fhost%3A9000{more}"
            ));
            let settings = S3Settings::read(&uri).expect("legal");
            settings.bucket_endpoint(uri.bucket()).expect("fits")
        };
        assert_eq!(endpoint("").as_deref(), Some("https://host:9000"));
        assert_eq!(
            endpoint("&AWS_USE_PATH_STYLE=false").as_deref(),
            Some("https://b.host:9000")
        );
        let by_number =
            uri("s3://b?AWS_ENDPOINT=http%3A%2F%2F%5B%3A%3A1%5D&AWS_USE_PATH_STYLE=false");
        let settings = S3Settings::read(&by_number).expect("legal");
        assert!(settings.bucket_endpoint("b").is_err());
        let plain = uri("s3://b");
        let settings = S3Settings::read(&plain).expect("legal");
        assert_eq!(settings.bucket_endpoint("b").expect("none"), None);
        let china = uri("s3://b?AWS_REGION=cn-north-1");
        let settings_of_china = S3Settings::read(&china).expect("legal");
        let endpoint = settings_of_china.bucket_endpoint("b").expect("an address");
        assert_eq!(
            endpoint.as_deref(),
            Some("https://b.s3.cn-north-1.amazonaws.com.cn")
        );
        assert!(!settings.uses_path_style("b") && settings.region() == DEFAULT_REGION);
    }

    #[test]
    fn a_bucket_with_dots_stands_in_the_path_unless_the_uri_says_otherwise() {
        let uses_path_style = |text: &str| {
            let uri = uri(text);
            let settings = S3Settings::read(&uri).expect("legal");
            settings.uses_path_style(uri.bucket())
        };
        assert!(uses_path_style("s3://backups.acme.example"));
        assert!(!uses_path_style(
            "s3://backups.acme.example?AWS_USE_PATH_STYLE=false"
        ));
    }

    #[test]
    fn checksums_are_sent_unless_they_are_switched_off() {
        let checksum = |query: &str| {
            let uri = uri(&format!("s3://b?{query}"));
            S3Settings::read(&uri).expect("legal").checksum
        };
        assert_eq!(checksum(""), Some(Checksum::CRC64NVME));
        assert_eq!(checksum("HOLDFAST_CHECKSUM=SHA256"), Some(Checksum::SHA256));
        assert_eq!(checksum("HOLDFAST_CHECKSUM=none"), None);
        assert_eq!(checksum("AWS_SKIP_CHECKSUM=true"), None);
        assert_eq!(
            checksum("AWS_SKIP_CHECKSUM=false"),
            Some(Checksum::CRC64NVME)
        );
    }

    #[test]
    fn a_region_or_bucket_cannot_choose_the_host() {
        let context = ClientContext::new(&Env::system(), &StoreOptions::default());
        for text in [
            "s3://b?AUTH=implicit&AWS_REGION=other.example%2F",
            "s3://b?AUTH=implicit&AWS_REGION=x%40other.example%23",
            "s3://other.example%23?AUTH=implicit",
        ] {
            let fault = open(&uri(text), &context).expect_err(text);
            assert!(fault.message.contains("must not contain"), "{fault}");
        }
    }

    #[test]
    fn what_a_process_does_not_allow_is_refused_when_it_is_opened() {
        let options = StoreOptions {
            implicit_credentials: false,
            custom_endpoints: false,
            ..StoreOptions::default()
        };
        let strict = ClientContext::new(&Env::system(), &options);
        let open = |text: &str| open(&uri(text), &strict).expect_err(text);
        assert!(open("s3://b?AUTH=implicit").message.contains("implicit"));
        let keys = "AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=b";
        let fault = open(&format!("s3://b?{keys}&AWS_ENDPOINT=http%3A%2F%2Fh"));
        assert!(fault.message.contains("endpoints"), "{fault}");
        let free = ClientContext::new(&Env::system(), &StoreOptions::default());
        let fault = super::open(&uri("s3://b"), &free).expect_err("no keys");
        assert!(fault.message.contains("AWS_ACCESS_KEY_ID"), "{fault}");
        super::open(&uri(&format!("s3://b/x?{keys}")), &free).expect("opens");
    }
}
