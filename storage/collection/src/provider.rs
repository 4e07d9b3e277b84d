//! Opens real stores. The simulator has its own provider.

use holdfast_env::{Disk, Env, PathUse};
use holdfast_types::Fault;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::io;
use std::sync::{Arc, OnceLock};

use crate::cache::ObjectCache;
use crate::cloud;
use crate::confined_store::ConfinedStore;
use crate::directory_access::create_directory;
use crate::options::StoreOptions;
use crate::rate_limits::{LimitedStore, StoreRateLimits};
use crate::uri::{CollectionUri, Scheme};

/// The maximum number of cached clients. Beyond it, the whole cache is cleared.
const MAX_CLIENTS: usize = 64;

/// Opens the store behind a URI. All methods may block on the local disk, so callers run them
/// inside `Env::blocking`.
pub trait StoreProvider: Debug + Send + Sync {
    /// Opens the store, rooted at the collection. Creates a directory that does not exist.
    ///
    /// # Errors
    /// `Unsupported` for an unsupported scheme. Otherwise the error of opening the store.
    fn open(&self, uri: &CollectionUri) -> Result<Arc<dyn ObjectStore>, Fault>;

    /// Returns whether the collection's location exists. Stores that cannot determine this return
    /// true.
    ///
    /// # Errors
    /// The error of the check.
    fn exists(&self, uri: &CollectionUri) -> Result<bool, Fault> {
        let _ = uri;
        Ok(true)
    }

    /// Returns the cache that the process's handles share, if it has one.
    fn cache(&self) -> Option<ObjectCache> {
        None
    }

    /// Makes an object durable that a writer may have published just before it died. Does nothing
    /// for stores whose writes are always durable.
    ///
    /// # Errors
    /// The error of the sync.
    fn make_durable(&self, uri: &CollectionUri, key: &str) -> Result<(), Fault> {
        let _ = (uri, key);
        Ok(())
    }

    /// Removes the drafts that dead writers left in a directory for objects whose name starts with
    /// `prefix`. Returns their number.
    ///
    /// # Errors
    /// The error of the removal.
    fn remove_drafts(
        &self,
        uri: &CollectionUri,
        directory: &str,
        prefix: &str,
    ) -> Result<u64, Fault> {
        let _ = (uri, directory, prefix);
        Ok(0)
    }
}

/// The provider of real stores. In-memory stores live as long as this value. Cloud clients are
/// cached with their connections and sessions.
pub struct SystemStores {
    env: Env,
    options: StoreOptions,
    clouds: cloud::ClientContext,
    limits: StoreRateLimits,
    memory: Mutex<BTreeMap<String, Arc<InMemory>>>,
    clients: Mutex<BTreeMap<CollectionUri, Arc<dyn ObjectStore>>>,
}

impl Debug for SystemStores {
    /// Omits the stores, because in-memory stores would print all their rows.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SystemStores").finish_non_exhaustive()
    }
}

impl SystemStores {
    /// Creates a provider that opens directories through `disk`, with default options.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        let env = Env {
            disk,
            ..Env::system()
        };
        Self::with_options(&env, StoreOptions::default())
    }

    /// Creates a provider with the given options.
    #[must_use]
    pub fn with_options(env: &Env, options: StoreOptions) -> Self {
        Self {
            env: env.clone(),
            clouds: cloud::ClientContext::new(env, &options),
            limits: StoreRateLimits::new(Arc::clone(&env.clock), &options.limits),
            options,
            memory: Mutex::default(),
            clients: Mutex::default(),
        }
    }

    /// The directory of a collection that is one, if the path policy allows it.
    fn directory(&self, uri: &CollectionUri) -> Result<Option<String>, Fault> {
        match (uri.scheme(), &self.options.external_io_dir) {
            (Scheme::File, _) => self.allowed(uri.place()).map(Some),
            (Scheme::NodeLocal, Some(root)) => {
                let path = format!("{}/{}", root.trim_end_matches('/'), uri.place());
                self.allowed(&path).map(Some)
            }
            (Scheme::NodeLocal, None) => Err(Fault::precondition(format!(
                "{uri}: this process has no directory configured for nodelocal://"
            ))
            .hint(
                "start every process with --external-io-dir, on a file system that they all share",
            )),
            _ => Ok(None),
        }
    }

    fn allowed(&self, path: &str) -> Result<String, Fault> {
        (self.env.paths).check(&*self.env.disk, path, PathUse::Collection)
    }

    fn open_directory(&self, path: &str) -> Result<Arc<dyn ObjectStore>, Fault> {
        match std::path::absolute(path).and_then(|path| create_directory(&path)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let message = format!("{path} is a file, and a collection is a directory");
                return Err(Fault::precondition(message).hint(
                    "name the directory of the backups; a file from pg_dump needs pg_restore or psql",
                ));
            }
            other => other.map_err(|error| Self::fault("opening collection", path, error))?,
        }
        let store = LocalFileSystem::new_with_prefix(path)
            .map_err(|error| crate::error::fault("opening collection", path, &error))?;
        // An object is staged next to its final name, synced and then linked, so a half-written one
        // is never visible. Directories are removed when they become empty.
        let store = store.with_fsync(true).with_automatic_cleanup(true);
        Ok(Arc::new(ConfinedStore::new(store, path, &self.env)))
    }

    /// Returns the cached client for a URI, which keeps its connections, sessions and certificates.
    fn open_cloud(&self, uri: &CollectionUri) -> Result<Arc<dyn ObjectStore>, Fault> {
        let key = uri.clone().without_locality();
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&key) {
            return Ok(Arc::clone(client));
        }
        let client = cloud::open(&key, &self.clouds)?;
        if clients.len() >= MAX_CLIENTS {
            clients.clear();
        }
        clients.insert(key, Arc::clone(&client));
        Ok(client)
    }

    fn fault(action: &str, path: &str, error: io::Error) -> Fault {
        let error = object_store::Error::Generic {
            store: "LocalFileSystem",
            source: Box::new(error),
        };
        crate::error::fault(action, path, &error)
    }
}

impl StoreProvider for SystemStores {
    fn open(&self, uri: &CollectionUri) -> Result<Arc<dyn ObjectStore>, Fault> {
        let store: Arc<dyn ObjectStore> = match self.directory(uri)? {
            Some(path) => self.open_directory(&path)?,
            None if uri.scheme().is_cloud() => self.open_cloud(uri)?,
            None => {
                let mut memory = self.memory.lock();
                let store = memory.entry(uri.place().to_owned()).or_default();
                Arc::<InMemory>::clone(store)
            }
        };
        Ok(match self.limits.of(uri.scheme()) {
            None => store,
            Some(limit) => Arc::new(LimitedStore::new(store, limit)),
        })
    }

    fn cache(&self) -> Option<ObjectCache> {
        // A coordinator and a worker in one process have a provider each.
        static CACHE: OnceLock<ObjectCache> = OnceLock::new();
        let cache = CACHE.get_or_init(|| ObjectCache::new(Arc::clone(&self.env.clock)));
        Some(cache.clone())
    }

    fn exists(&self, uri: &CollectionUri) -> Result<bool, Fault> {
        if let Some(path) = self.directory(uri)? {
            let found = self.env.disk.exists(&path);
            return found.map_err(|error| Self::fault("opening collection", &path, error));
        }
        if uri.scheme().is_cloud() {
            return Ok(true);
        }
        let memory = self.memory.lock();
        Ok(memory.contains_key(uri.place()))
    }

    fn make_durable(&self, uri: &CollectionUri, key: &str) -> Result<(), Fault> {
        let Some(directory) = self.directory(uri)? else {
            return Ok(());
        };
        let path = format!("{directory}/{key}");
        // A rename onto itself changes nothing, and syncs the directory. The content was synced
        // before it got its name.
        match self.env.disk.rename(&path, &path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Fault::unavailable(
                format!("object {key} disappeared while it was being compared"),
            )),
            other => other.map_err(|error| Self::fault("writing", &path, error)),
        }
    }

    fn remove_drafts(
        &self,
        uri: &CollectionUri,
        directory: &str,
        prefix: &str,
    ) -> Result<u64, Fault> {
        let Some(root) = self.directory(uri)? else {
            return Ok(0);
        };
        let directory = self.allowed(&format!("{root}/{directory}"))?;
        let names = match self.env.disk.list(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            other => other.map_err(|error| Self::fault("listing", &directory, error))?,
        };
        let mut removed = 0;
        for name in names.iter().filter(|name| is_draft(name, prefix)) {
            let path = format!("{directory}/{name}");
            self.env
                .disk
                .remove(&path)
                .map_err(|error| Self::fault("removing", &path, error))?;
            removed += 1;
        }
        Ok(removed)
    }
}

/// Returns whether a file is a draft, `<name>#<digits>`, in which `object_store` stages an object
/// before linking it to its name.
pub(crate) fn is_draft(name: &str, prefix: &str) -> bool {
    name.starts_with(prefix)
        && name.rsplit_once('#').is_some_and(|(_, digits)| {
            !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
        })
}
