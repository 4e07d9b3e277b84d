//! The URI of one store of a collection, as users write it.

mod location;
pub(crate) mod parameters;
mod reference;

pub use location::Location;
pub use reference::Reference;

use holdfast_types::{Fault, Tier};
use percent_encoding::percent_decode_str;
use std::fmt;
use std::str::FromStr;
use url::Url;

use crate::cloud;
use parameters::{Parameters, invalid, name};

/// The hint that lists the schemes supported by this build.
const SCHEMES: &str = "use s3://BUCKET/PATH, gs://BUCKET/PATH, azure-blob://CONTAINER/PATH, \
    file:///PATH, nodelocal://self/PATH, external://CONNECTION/PATH or memory://NAME; \
    docs/reference/STORAGE.md lists their parameters";

/// The kind of store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scheme {
    /// A directory: `file:///absolute/path`.
    File,
    /// A directory below each process's external I/O directory: `nodelocal://self/path`.
    NodeLocal,
    /// Memory of this process, for demonstrations and tests: `memory://name`.
    Memory,
    /// Amazon S3 and compatible services: `s3://bucket/path`.
    S3,
    /// Google Cloud Storage: `gs://bucket/path`.
    Google,
    /// Azure Blob Storage: `azure-blob://container/path`. `azure`, `azure-storage` and `az` are
    /// aliases.
    Azure,
}

impl Scheme {
    /// Returns the canonical spelling, which printed URIs use.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::NodeLocal => "nodelocal",
            Self::Memory => "memory",
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "azure-blob",
        }
    }

    /// Returns whether the store is reached over a network that Holdfast does not own.
    #[must_use]
    pub const fn is_cloud(self) -> bool {
        matches!(self, Self::S3 | Self::Google | Self::Azure)
    }

    fn read(text: &str) -> Result<Self, Fault> {
        match text {
            "file" => Ok(Self::File),
            "nodelocal" => Ok(Self::NodeLocal),
            "memory" => Ok(Self::Memory),
            "s3" => Ok(Self::S3),
            "gs" => Ok(Self::Google),
            "azure-blob" | "azure" | "azure-storage" | "az" => Ok(Self::Azure),
            "http" | "https" => Err(unsupported(
                text,
                "Holdfast must list a collection's objects, and a web server cannot do that",
            )),
            "userfile" => Err(unsupported(
                text,
                "Holdfast has no tables in which to store files",
            )),
            "null" => Err(unsupported(
                text,
                "a backup that is discarded cannot be restored",
            )),
            "external" => Err(
                Fault::invalid("only a cluster can resolve an external: URI")
                    .hint("use a cluster (without --local), or give the connection's own URI"),
            ),
            other => Err(Fault::unsupported(format!(
                "collections on \"{}\" are not supported",
                other.escape_debug()
            ))
            .hint(SCHEMES)),
        }
    }
}

fn unsupported(scheme: &str, why: &str) -> Fault {
    Fault::unsupported(format!(
        "collections on \"{scheme}\" are not supported: {why}"
    ))
    .hint(SCHEMES)
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The data that a store receives, if a collection has several stores.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StoreLocality {
    /// All data that has no store of its own.
    Default,
    /// The data of members in this tier.
    Tier(Tier),
}

/// The validated URI of one store. It prints as its address: without secrets, in the canonical
/// spelling used to compare locations.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollectionUri {
    scheme: Scheme,
    place: String,
    parameters: Parameters,
    locality: Option<StoreLocality>,
}

impl CollectionUri {
    /// Returns the kind of store.
    #[must_use]
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Returns the directory's absolute path, the name of the in-memory store, or the bucket and
    /// the path in it.
    #[must_use]
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Returns the bucket or container of a cloud store.
    #[must_use]
    pub fn bucket(&self) -> &str {
        self.place.split('/').next().unwrap_or_default()
    }

    /// Returns the path in the bucket, which is empty if the collection is the bucket's root.
    #[must_use]
    pub fn prefix(&self) -> &str {
        self.place.split_once('/').map_or("", |(_, path)| path)
    }

    /// Returns the locality whose data the store receives, if specified.
    #[must_use]
    pub fn locality(&self) -> Option<&StoreLocality> {
        self.locality.as_ref()
    }

    /// Returns the storage class for data objects, if it is not the bucket's default. Metadata
    /// never uses it, because an archive cannot be listed or read immediately.
    #[must_use]
    pub(crate) fn data_class(&self) -> Option<&str> {
        let given = self.parameters.get(name::S3_CLASS);
        given.or_else(|| self.parameters.get(name::STORAGE_CLASS))
    }

    /// Returns for how many days new objects cannot be removed, or 0 if unspecified.
    #[must_use]
    pub fn lock_days(&self) -> u64 {
        let days = self.parameters.get(name::LOCK_DAYS);
        days.and_then(|days| days.parse().ok()).unwrap_or(0)
    }

    pub(crate) fn parameters(&self) -> &Parameters {
        &self.parameters
    }

    /// Returns the URI in parsable form, with all parameters and **all secrets**. Use it only to
    /// encrypt the URI.
    #[must_use]
    pub fn expose(&self) -> String {
        let mut query = self.parameters.query();
        if let Some(locality) = &self.locality {
            let value = match locality {
                StoreLocality::Default => "default".to_owned(),
                StoreLocality::Tier(tier) => tier.to_string(),
            };
            let mut pairs = url::form_urlencoded::Serializer::new(query);
            pairs.append_pair(name::LOCALITY, &value);
            query = pairs.finish();
        }
        with_query(self.bare(), &query)
    }

    /// Returns the URI with all parameters, and the secret values redacted.
    #[must_use]
    pub fn redacted(&self) -> String {
        with_query(self.bare(), &self.parameters.redacted(self.scheme))
    }

    /// Returns the values of secret parameters, for checks that they have not leaked.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        self.parameters.secrets(self.scheme)
    }

    /// Returns whether the address is the complete URI, so that nothing needs to be encrypted.
    #[must_use]
    pub fn is_address(&self) -> bool {
        self.parameters.is_address(self.scheme)
    }

    /// Returns the same URI without its locality.
    #[must_use]
    pub(crate) fn without_locality(mut self) -> Self {
        self.locality = None;
        self
    }

    /// Creates the URI of a directory.
    ///
    /// # Errors
    /// `InvalidArgument` if the path is not absolute.
    pub fn file(path: &str) -> Result<Self, Fault> {
        if !path.starts_with('/') {
            return Err(invalid(format!(
                "collection path \"{}\" is not absolute",
                path.escape_debug()
            )));
        }
        let place = format!("/{}", components(path)?);
        if place == "/" {
            return Err(invalid(format!(
                "collection path \"{}\" must not be the root directory",
                path.escape_debug()
            )));
        }
        Ok(Self::plain(Scheme::File, place))
    }

    fn plain(scheme: Scheme, place: String) -> Self {
        Self {
            scheme,
            place,
            parameters: Parameters::default(),
            locality: None,
        }
    }

    /// Formats the scheme and location, without parameters.
    fn bare(&self) -> String {
        match self.scheme {
            // Write the path as a URL, so that the output can be parsed again.
            Scheme::File => match Url::from_file_path(&self.place) {
                Ok(url) => url.to_string(),
                Err(()) => format!("file://{}", self.place),
            },
            Scheme::NodeLocal => format!("nodelocal://self/{}", encoded(&self.place)),
            Scheme::Memory => format!("memory://{}", self.place),
            Scheme::S3 | Scheme::Google | Scheme::Azure => {
                format!("{}://{}", self.scheme, encoded(&self.place))
            }
        }
    }
}

fn with_query(bare: String, query: &str) -> String {
    if query.is_empty() {
        bare
    } else {
        format!("{bare}?{query}")
    }
}

/// Percent-encodes a path, as `%XX`, for use in a URI.
fn encoded(path: &str) -> String {
    const KEPT: percent_encoding::AsciiSet = percent_encoding::NON_ALPHANUMERIC
        .remove(b'/')
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~')
        .remove(b'=');
    percent_encoding::utf8_percent_encode(path, &KEPT).to_string()
}

/// Normalises a path to single slashes between its components, and none around them.
fn components(path: &str) -> Result<String, Fault> {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let is_legal = |part: &str| part != "." && part != ".." && !part.chars().any(char::is_control);
    if parts.iter().all(|part| is_legal(part)) {
        Ok(parts.join("/"))
    } else {
        Err(invalid(format!(
            "collection path \"{}\" must not contain ., .. or control characters",
            path.escape_debug()
        )))
    }
}

/// Returns the decoded host and path of a URI.
fn host_and_path(url: &Url) -> Result<(String, String), Fault> {
    let decode = |text: &str| {
        let decoded = percent_decode_str(text).decode_utf8();
        let decoded = decoded.map(std::borrow::Cow::into_owned);
        decoded.map_err(|_| invalid("a collection's path must be UTF-8".to_owned()))
    };
    let host = decode(url.host_str().unwrap_or_default())?;
    Ok((host, components(&decode(url.path())?)?))
}

fn check_bare(url: &Url) -> Result<(), Fault> {
    if url.username().is_empty()
        && url.password().is_none()
        && url.fragment().is_none()
        && url.port().is_none()
    {
        return Ok(());
    }
    Err(invalid(format!(
        "a {}: URI cannot have a user, password, port or fragment: put secrets in its parameters",
        url.scheme()
    )))
}

fn place_of(scheme: Scheme, url: &Url) -> Result<String, Fault> {
    if scheme == Scheme::File {
        let path = url.to_file_path().map_err(|()| {
            invalid("a file: URI is written with three slashes, file:///path".to_owned())
        })?;
        let path = path
            .to_str()
            .ok_or_else(|| invalid("a collection's path must be UTF-8".to_owned()))?;
        return CollectionUri::file(path).map(|uri| uri.place);
    }
    let (host, path) = host_and_path(url)?;
    match scheme {
        Scheme::NodeLocal if host != "self" => Err(Fault::unsupported(format!(
                "nodelocal://{}: a process cannot access another process's files",
                host.escape_debug()
            ),
        )
        .hint("write nodelocal://self/PATH, a directory under --external-io-dir; all processes must share that file system")),
        Scheme::NodeLocal if path.is_empty() => Err(invalid(
            "a nodelocal: URI needs a path: nodelocal://self/PATH".to_owned(),
        )),
        Scheme::NodeLocal => Ok(path),
        _ if host.is_empty() && path.is_empty() => Err(invalid(format!(
            "a {scheme}: URI needs a name: {scheme}://NAME"
        ))),
        _ if host.is_empty() => Err(invalid(format!(
            "a {scheme}: URI is written with two slashes before the name, {scheme}://NAME/PATH"
        ))),
        _ if path.is_empty() => Ok(host),
        _ => Ok(format!("{host}/{path}")),
    }
}

fn read_locality(parameters: &mut Parameters) -> Result<Option<StoreLocality>, Fault> {
    let Some(value) = parameters.remove(name::LOCALITY) else {
        return Ok(None);
    };
    if value == "default" {
        return Ok(Some(StoreLocality::Default));
    }
    let tier = value.parse::<Tier>().map_err(|_| {
        invalid(format!(
            "{}: \"{}\" is not a tier: write key=value",
            name::LOCALITY,
            value.escape_debug()
        ))
    })?;
    Ok(Some(StoreLocality::Tier(tier)))
}

impl FromStr for CollectionUri {
    type Err = Fault;

    /// Parses a URI. Unknown schemes, unknown parameters and contradictions are errors, and no
    /// error includes a possible credential. Missing credentials are only detected when the store
    /// is opened, because a bare address is also a valid URI.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let url = Url::parse(text.trim()).map_err(|error| {
            Fault::invalid(format!("the collection's location is not a URI: {error}")).hint(SCHEMES)
        })?;
        let scheme = Scheme::read(url.scheme())?;
        check_bare(&url)?;
        let mut parameters = Parameters::read(scheme, &url)?;
        let locality = read_locality(&mut parameters)?;
        let uri = Self {
            place: place_of(scheme, &url)?,
            scheme,
            parameters,
            locality,
        };
        cloud::check(&uri)?;
        Ok(uri)
    }
}

impl fmt::Display for CollectionUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let query = self.parameters.of_place(self.scheme);
        f.write_str(&with_query(self.bare(), &query))
    }
}

#[cfg(test)]
mod tests;
