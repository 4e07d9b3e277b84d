//! The environment variables of the process. They are kept in a file, and the process gets no others,
//! so that a service runs exactly as the process that was tried.

use std::collections::BTreeMap;
use std::path::Path;

/// The variables that any process needs.
const COMMON: [&str; 20] = [
    "PATH",
    "HOME",
    "LANG",
    "LC_ALL",
    "TZ",
    "TMPDIR",
    "LD_LIBRARY_PATH",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "all_proxy",
    "no_proxy",
    "HOLDFAST_LOG",
    "RUST_LOG",
    PASSWORD_COMMAND,
];
/// The variable whose command prints a server's password, perhaps with a cloud's credentials.
const PASSWORD_COMMAND: &str = "HOLDFAST_PG_PASSWORD_COMMAND";
/// How the URIs of a provider begin, and how its variables begin. They may be secret, so they are
/// kept only if a URI needs them.
const PROVIDERS: [(&[&str], &[&str]); 5] = [
    (&["s3", "aws"], &["AWS_"]),
    (&["gs", "gcp"], &["GOOGLE_", "GCE_", "CLOUDSDK_"]),
    (&["azure"], &["AZURE_", "IDENTITY_", "MSI_"]),
    (&["vault"], &["VAULT_"]),
    (&["pkcs11"], &["SOFTHSM2_", "PKCS11_"]),
];
/// How the names of variables end whose value is a path.
const PATH_ENDINGS: [&str; 6] = [
    "_FILE",
    "_CREDENTIALS",
    "DIR",
    "_CONF",
    "_BUNDLE",
    "_CACERT",
];
/// The characters that systemd expects behind a backslash, between double quotes.
const ESCAPED: [char; 4] = ['\\', '"', '$', '`'];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Returns the variables of this process that are needed to use these stores and keys.
    pub(crate) fn needed_for(uris: &[&str]) -> Self {
        let all = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::choose(all.collect(), uris)
    }

    fn choose(mut all: BTreeMap<String, String>, uris: &[&str]) -> Self {
        let has_command = all.contains_key(PASSWORD_COMMAND);
        let mut prefixes = Vec::new();
        for (schemes, own) in PROVIDERS {
            let is_used = |uri: &&str| schemes.iter().any(|scheme| uri.starts_with(scheme));
            if has_command || uris.iter().any(is_used) {
                prefixes.extend(own);
            }
        }
        all.retain(|name, value| {
            let is_needed = COMMON.contains(&name.as_str())
                || prefixes
                    .iter()
                    .any(|prefix: &&str| name.starts_with(prefix));
            is_needed && !value.contains('\n')
        });
        for (name, value) in &mut all {
            if name == "PATH" {
                *value = value
                    .split(':')
                    .map(make_absolute)
                    .collect::<Vec<_>>()
                    .join(":");
            } else if PATH_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
                *value = make_absolute(value);
            }
        }
        Self(all)
    }

    /// Reads a file as systemd does, but without values that span lines.
    pub(super) fn parse(text: &str) -> Self {
        let lines = text.lines().map(str::trim);
        let settings = lines
            .filter(|line| !line.starts_with(['#', ';']))
            .filter_map(|line| line.split_once('='));
        let variables =
            settings.map(|(name, value)| (name.trim().to_owned(), unquote(value.trim())));
        Self(variables.collect())
    }

    /// Returns the lines of a file.
    pub(super) fn write(&self) -> String {
        let mut text = String::new();
        for (name, value) in &self.0 {
            let escape = |text: String, letter| text.replace(letter, &format!("\\{letter}"));
            let value = ESCAPED.into_iter().fold(value.clone(), escape);
            text += &format!("{name}=\"{value}\"\n");
        }
        text
    }

    /// Returns the variables to add to `present`. If `present` already has a `PATH`, only variables
    /// of providers that `present` lacks entirely are added, so that two logins are never mixed.
    pub(super) fn missing_from(&self, present: &Self) -> Self {
        let mut missing = self.clone();
        missing.0.retain(|name, _| {
            let mut prefixes = PROVIDERS.iter().flat_map(|(_, prefixes)| *prefixes);
            match prefixes.find(|prefix| name.starts_with(**prefix)) {
                Some(prefix) => !present
                    .0
                    .keys()
                    .any(|variable| variable.starts_with(prefix)),
                None => !present.0.contains_key("PATH") && !present.0.contains_key(name),
            }
        });
        missing
    }

    pub(super) fn set_if_missing(&mut self, name: &str, value: String) {
        self.0.entry(name.to_owned()).or_insert(value);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    /// Returns the names of the variables that belong to a cloud provider.
    pub(crate) fn list_of_providers(&self) -> Vec<&str> {
        let names = self.0.keys().map(String::as_str);
        names.filter(|name| !COMMON.contains(name)).collect()
    }
}

fn make_absolute(path: &str) -> String {
    match std::path::absolute(path) {
        Ok(absolute) if Path::new(path).exists() => absolute.to_string_lossy().into_owned(),
        _ => path.to_owned(),
    }
}

fn unquote(value: &str) -> String {
    let between = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    if let Some(text) = between('\'') {
        return text.to_owned();
    }
    let mut letters = between('"').unwrap_or(value).chars().peekable();
    let mut text = String::new();
    while let Some(letter) = letters.next() {
        let escaped = letters.next_if(|next| letter == '\\' && ESCAPED.contains(next));
        text.push(escaped.unwrap_or(letter));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_value_comes_back_from_the_file() {
        let value = r#" a\n "b" $c `d` 'e' \"#.to_owned();
        let variables = Variables(BTreeMap::from([("A".to_owned(), value)]));
        assert_eq!(Variables::parse(&variables.write()), variables);
        let typed = Variables::parse("# A=1\r\nB = two words\r\nC='$x'\n");
        assert_eq!(typed.write(), "B=\"two words\"\nC=\"\\$x\"\n");
    }

    #[test]
    fn secrets_are_kept_only_for_a_store_that_needs_them() {
        let all =
            Variables::parse("TZ=UTC\nAWS_SECRET_ACCESS_KEY=s\nVAULT_TOKEN=v\nPGPASSWORD=p").0;
        assert_eq!(
            Variables::choose(all.clone(), &["file:///b"]).write(),
            "TZ=\"UTC\"\n"
        );
        let for_bucket = Variables::choose(all, &["s3://b"]);
        assert_eq!(for_bucket.list_of_providers(), ["AWS_SECRET_ACCESS_KEY"]);
    }

    #[test]
    fn a_second_login_of_a_provider_is_not_mixed_into_the_first() {
        let present = Variables::parse("PATH=/bin\nAWS_PROFILE=a");
        let wanted = Variables::parse("PATH=/sbin\nTZ=UTC\nAWS_REGION=b\nVAULT_TOKEN=v");
        assert_eq!(wanted.missing_from(&present).write(), "VAULT_TOKEN=\"v\"\n");
    }
}
