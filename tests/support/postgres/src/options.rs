//! Server configuration.

use crate::binaries::Version;
use crate::provider::Provider;
use crate::release::Release;

/// A server's configuration. The defaults suit most tests: the local version, trust authentication,
/// `wal_level = logical`, `fsync` off.
#[derive(Debug, Clone)]
pub struct Options {
    /// The PostgreSQL version.
    pub version: Version,
    /// A certain minor release of that version.
    pub release: Option<Release>,
    /// Additional `postgresql.conf` settings. The last value for a name wins.
    pub settings: Vec<(String, String)>,
    /// The lines of `pg_hba.conf`. `None` trusts every connection.
    pub hba: Option<String>,
    /// Additional arguments for `initdb`, such as `--encoding=LATIN1`.
    pub initdb: Vec<String>,
    /// Files to write to the data directory before the start, such as certificates, by name.
    pub files: Vec<(String, Vec<u8>)>,
    /// Locales that this server has besides the system's, such as `de_DE`.
    pub locales: Vec<String>,
    /// Additional environment variables of the server, by name.
    pub environment: Vec<(String, String)>,
    /// The managed service that the server imitates.
    pub provider: Option<Provider>,
}

impl Default for Options {
    fn default() -> Self {
        Self::of(Version::local())
    }
}

impl Options {
    /// Returns the default options for `version`.
    #[must_use]
    pub fn of(version: Version) -> Self {
        Self {
            version,
            release: None,
            settings: Vec::new(),
            hba: None,
            initdb: Vec::new(),
            files: Vec::new(),
            locales: Vec::new(),
            environment: Vec::new(),
            provider: None,
        }
    }

    /// Returns the default options for a minor release.
    #[must_use]
    pub fn of_release(release: Release) -> Self {
        let version = release.version;
        Self {
            release: Some(release),
            ..Self::of(version)
        }
    }

    /// Adds a setting.
    #[must_use]
    pub fn set(mut self, name: &str, value: &str) -> Self {
        self.settings.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets the lines of `pg_hba.conf`.
    #[must_use]
    pub fn hba(mut self, lines: &str) -> Self {
        self.hba = Some(lines.to_owned());
        self
    }

    /// Adds an argument for `initdb`.
    #[must_use]
    pub fn initdb(mut self, argument: &str) -> Self {
        self.initdb.push(argument.to_owned());
        self
    }

    /// Adds a file to the data directory, readable only by the server.
    #[must_use]
    pub fn file(mut self, name: &str, content: impl Into<Vec<u8>>) -> Self {
        self.files.push((name.to_owned(), content.into()));
        self
    }

    /// Adds a locale, in UTF-8.
    #[must_use]
    pub fn locale(mut self, name: &str) -> Self {
        self.locales.push(name.to_owned());
        self
    }

    /// Returns the contents of the configuration file.
    pub(crate) fn configuration(&self, port: u16, directory: &str) -> String {
        let defaults = [
            ("listen_addresses", "127.0.0.1".to_owned()),
            ("port", port.to_string()),
            ("unix_socket_directories", directory.to_owned()),
            ("wal_level", "logical".to_owned()),
            ("max_replication_slots", "60".to_owned()),
            ("max_slot_wal_keep_size", "64GB".to_owned()),
            ("max_wal_senders", "20".to_owned()),
            ("max_connections", "200".to_owned()),
            ("max_prepared_transactions", "10".to_owned()),
            ("fsync", "off".to_owned()),
            ("full_page_writes", "off".to_owned()),
            ("shared_buffers", "64MB".to_owned()),
            ("max_wal_size", "2GB".to_owned()),
            ("timezone", "UTC".to_owned()),
            ("log_timezone", "UTC".to_owned()),
            ("lc_messages", "C".to_owned()),
        ];
        let given = self.settings.iter().cloned();
        defaults
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .chain(given)
            .map(|(name, value)| format!("{name} = '{}'\n", value.replace('\'', "''")))
            .collect()
    }
}
