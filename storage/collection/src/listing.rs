//! Finding layers and chains.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, try_join};
use holdfast_format::Chain;
use holdfast_types::{ErrorCode, Fault, FaultKind, Hlc, LayerPath};
use object_store::path::Path;
use object_store::{ListResult, ObjectMeta};
use std::collections::BTreeMap;

use crate::backup_id::BackupId;
use crate::deadline::within;
use crate::layout::{self, IndexLine};
use crate::names::{is_full_component, is_full_subdir, is_incremental_component, named_end};
use crate::store::{CONCURRENCY, CollectionStore, LAYERS_AT_ONCE, LIST_DEADLINE, damaged};

/// The summary of a chain in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainSummary {
    /// The directory of its full.
    pub full: String,
    /// The end of its full. Nothing older can be restored.
    pub start: Hlc,
    /// The end of its last layer.
    pub end: Hlc,
    /// Its layers with their ends, oldest first.
    pub layers: Vec<(LayerPath, Hlc)>,
    /// Whether it is encrypted.
    pub is_sealed: bool,
}

/// A selected chain, in its current state or as of one of its backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainSelection {
    /// The directory of the chain's full.
    pub full: String,
    /// The last backup to include. `None` means the newest.
    pub last: Option<BackupId>,
}

/// The keyword for the newest full.
const LATEST: &str = "LATEST";

/// Builds the error for a collection or subdirectory without a full.
fn no_full(message: String) -> Fault {
    Fault::not_found(message)
        .hint("check the location and its disk, or take a full backup into it first")
}

/// Builds the error for a backup that does not exist.
fn no_backup(id: BackupId, place: &str) -> Fault {
    let chain = id.full();
    Fault::not_found(format!(
        "there is no backup {id} in {place}: it would belong to the chain {chain}"
    ))
    .hint(
        "list the collection's backups to see their ids; the backups of an expired chain are gone",
    )
}

impl CollectionStore {
    /// Lists the fulls of the collection, oldest first. Skips directories without a manifest, and
    /// expired chains.
    ///
    /// # Errors
    /// The store's error.
    pub async fn list_chains(&self) -> Result<Vec<LayerPath>, Fault> {
        let directories = self.list_fulls_below(Path::default()).await?;
        let expired = self.expired().await?;
        let fulls = directories
            .into_iter()
            .map(|directory| LayerPath::full(directory.to_string()))
            .filter(|path| !expired.contains(&path.full));
        let known = self.index(&Path::from(layout::INDEX)).await?;
        self.finished(fulls.collect(), &known).await
    }

    /// Lists the directories below `root` that are named after a full, oldest first.
    pub(crate) async fn list_fulls_below(&self, root: Path) -> Result<Vec<Path>, Fault> {
        let mut directories = vec![root];
        for level in 0..3 {
            directories = self
                .descend(directories, |name| is_full_component(level, name))
                .await?;
        }
        Ok(directories)
    }

    /// Summarises the unexpired chains of the collection, oldest first. This takes one request per
    /// thousand layers and one per month that has fulls. Only chains that are missing from the
    /// index need more.
    ///
    /// # Errors
    /// The store's error.
    pub async fn summaries(&self) -> Result<Vec<ChainSummary>, Fault> {
        let index = Path::from(layout::INDEX);
        let (directories, known, expired) = try_join!(
            Box::pin(self.list_fulls_below(Path::default())),
            Box::pin(self.index(&index)),
            Box::pin(self.expired())
        )?;
        let mut chains: BTreeMap<&str, ChainSummary> = BTreeMap::new();
        for (path, line) in &known {
            let chain = chains.entry(&path.full).or_insert_with(|| ChainSummary {
                full: path.full.clone(),
                start: line.end,
                end: line.end,
                layers: Vec::new(),
                is_sealed: false,
            });
            chain.layers.push((path.clone(), line.end));
            chain.start = chain.start.min(line.end);
            chain.end = chain.end.max(line.end);
            chain.is_sealed |= line.is_sealed;
        }
        let mut found = Vec::new();
        for directory in directories {
            let full = LayerPath::full(directory.to_string());
            if expired.contains(&full.full) {
                continue;
            }
            match chains.remove(full.full.as_str()) {
                Some(chain) if known.contains_key(&full) => found.push(chain),
                // The chain was copied without the index, or its entry is not written yet.
                _ => found.extend(self.summary(&full).await?),
            }
        }
        Ok(found)
    }

    /// Summarises a chain without using the index. Returns `None` if there is no such chain.
    async fn summary(&self, full: &LayerPath) -> Result<Option<ChainSummary>, Fault> {
        let layers = match self.list_layers(&full.full).await {
            Ok(layers) => layers,
            Err(fault) if fault.code == ErrorCode::NotFound => return Ok(None),
            Err(fault) => return Err(fault),
        };
        let last = layers.last().unwrap_or(full);
        let clear = self.load_layer_unless_sealed(last).await?;
        let first = if last == full {
            None
        } else {
            self.load_layer_unless_sealed(full).await?
        };
        let end = match &clear {
            Some(layer) => layer.manifest.end,
            None => Hlc::at(named_end(last)),
        };
        let start = match first {
            Some(layer) => layer.manifest.end,
            None if last == full => end,
            None => Hlc::at(named_end(full)),
        };
        let end_of = |path: &LayerPath| match path {
            path if path == last => end,
            path if path == full => start,
            path => Hlc::at(named_end(path)),
        };
        Ok(Some(ChainSummary {
            full: full.full.clone(),
            start,
            end,
            layers: layers
                .iter()
                .map(|path| (path.clone(), end_of(path)))
                .collect(),
            is_sealed: clear.is_none(),
        }))
    }

    /// Returns the finished layers in the index, with their ends. The index only speeds up
    /// listings, and callers look up the layers that it lacks.
    pub(crate) async fn index(
        &self,
        directory: &Path,
    ) -> Result<BTreeMap<LayerPath, IndexLine>, Fault> {
        let listed = self.default_store().list_below(directory).await?;
        Ok(listed.keys().filter_map(layout::indexed).collect())
    }

    /// Returns the keys of a chain's index entries.
    pub(crate) async fn list_index_entries(
        &self,
        full: &str,
    ) -> Result<BTreeMap<LayerPath, Path>, Fault> {
        let directory = layout::index_of(full);
        let keys = self
            .default_store()
            .list_below(&directory)
            .await?
            .into_keys();
        Ok(keys
            .filter_map(|at| Some((layout::indexed(&at)?.0, at)))
            .collect())
    }

    /// Lists all objects below a directory of this handle's store.
    pub(crate) async fn list_below(
        &self,
        directory: &Path,
    ) -> Result<BTreeMap<Path, ObjectMeta>, Fault> {
        self.retrying(|| async {
            let mut listed = self.objects().list(Some(directory));
            let mut found = BTreeMap::new();
            while let Some(meta) =
                within(LIST_DEADLINE, "listing", directory, listed.try_next()).await?
            {
                // Tools that copy trees leave empty placeholders behind.
                if meta.size > 0 {
                    found.insert(meta.location.clone(), meta);
                }
            }
            Ok(found)
        })
        .await
    }

    /// Returns the newest layer in a chain's index, with its end. This takes one listing. The
    /// index has a layer before the coordinators record it.
    ///
    /// # Errors
    /// The store's error.
    pub async fn newest_indexed(&self, full: &str) -> Result<Option<(Hlc, LayerPath)>, Fault> {
        let index = self.index(&layout::index_of(full)).await?;
        Ok(index.into_iter().map(|(path, line)| (line.end, path)).max())
    }

    /// Lists the layers of a chain: its full, then its incrementals sorted by their end. Skips
    /// those without a manifest.
    ///
    /// # Errors
    /// `NotFound` if the full does not exist or has expired. Otherwise the store's error.
    pub async fn list_layers(&self, full: &str) -> Result<Vec<LayerPath>, Fault> {
        if !is_full_subdir(full) {
            return Err(Fault::invalid(format!(
                "\"{}\" is not the directory of a full backup",
                full.escape_debug()
            ))
            .hint("write it as YYYY/MM/DD-HHMMSS.ss, or LATEST"));
        }
        let index = layout::index_of(full);
        let ((), incrementals, known) = try_join!(
            Box::pin(self.check_not_expired(full)),
            Box::pin(self.list_incrementals(full)),
            Box::pin(self.index(&index))
        )?;
        let mut layers = vec![LayerPath::full(full)];
        layers.extend(incrementals);
        let found = self.finished(layers, &known).await?;
        if found.first().is_some_and(|path| path.incremental.is_none()) {
            Ok(found)
        } else {
            Err(no_full(format!(
                "there is no full backup in {full} of {}",
                self.uri()
            )))
        }
    }

    /// Lists the directories of all incrementals of a chain, finished or not, sorted by their end.
    pub(crate) async fn list_incrementals(&self, full: &str) -> Result<Vec<LayerPath>, Fault> {
        let root = layout::incrementals(full);
        let mut directories = vec![root.clone()];
        for level in 0..2 {
            directories = self
                .descend(directories, |name| is_incremental_component(level, name))
                .await?;
        }
        let own = |directory: Path| {
            let parts: Vec<String> = directory
                .prefix_match(&root)?
                .map(|part| part.as_ref().to_owned())
                .collect();
            Some(LayerPath::incremental(full, parts.join("/")))
        };
        Ok(directories.into_iter().filter_map(own).collect())
    }

    /// Reads and orders the manifests of a chain. An incremental with a damaged manifest breaks the
    /// chain at that point, but earlier layers remain usable.
    ///
    /// # Errors
    /// As [`CollectionStore::list_layers`], and `Corrupted` if the full's manifest is damaged.
    pub async fn load_chain(&self, full: &str) -> Result<Chain, Fault> {
        self.load_layers(self.list_layers(full).await?).await
    }

    /// Like [`CollectionStore::load_chain`], up to the chosen backup.
    ///
    /// # Errors
    /// As [`CollectionStore::load_chain`], and `NotFound` if the chain has no such backup.
    pub async fn load_chosen(&self, chosen: &ChainSelection) -> Result<Chain, Fault> {
        let mut paths = self.list_layers(&chosen.full).await?;
        if let Some(last) = chosen.last {
            paths.retain(|path| BackupId::of(path) <= last);
            if !paths.iter().any(|path| BackupId::of(path) == last) {
                return Err(no_backup(last, &self.uri().to_string()));
            }
        }
        self.load_layers(paths).await
    }

    async fn load_layers(&self, paths: Vec<LayerPath>) -> Result<Chain, Fault> {
        let mut loads = futures::stream::iter(paths)
            .map(|path| async move {
                let loaded = self.load_layer(&path).await;
                (path, loaded)
            })
            .buffered(LAYERS_AT_ONCE);
        let mut layers = Vec::new();
        let mut damaged = Vec::new();
        while let Some((path, loaded)) = loads.next().await {
            match loaded {
                Ok(layer) => layers.push(layer),
                Err(fault)
                    if path.incremental.is_some()
                        && matches!(
                            fault.code,
                            ErrorCode::Corrupted | ErrorCode::Unsupported | ErrorCode::NotFound
                        ) =>
                {
                    damaged.push((path, fault));
                }
                Err(fault) => return Err(fault),
            }
        }
        Chain::assemble_with(layers, damaged)
    }

    /// Returns the directory of the newest full that has not expired.
    ///
    /// # Errors
    /// `NotFound` if the collection has no completed full. `Corrupted` if the pointer to it is
    /// damaged.
    pub async fn latest(&self) -> Result<String, Fault> {
        let listed = self.list_directory(&Path::from(layout::LATEST)).await?;
        let mut names: Vec<Path> = listed
            .objects
            .into_iter()
            // Tools that copy trees leave empty placeholders behind.
            .filter(|meta| meta.size > 0)
            .map(|meta| meta.location)
            .filter(|at| {
                at.filename()
                    .is_some_and(|name| name.starts_with(layout::LATEST_PREFIX))
            })
            .collect();
        names.sort();
        let expired = self.expired().await?;
        let is_expired = |name: &&Path| expired.iter().any(|full| layout::points_to(name, full));
        let Some(newest) = names.iter().find(|name| !is_expired(name)) else {
            let message = format!("there is no finished full backup in {}", self.uri());
            return Err(no_full(message).with_kind(FaultKind::NoFullBackup));
        };
        // The pointer's name gives the full's end, and its body the directory. The two must match.
        let parse = |body: Bytes| match std::str::from_utf8(&body) {
            Ok(subdir) if layout::points_to(newest, subdir) => Ok(subdir.to_owned()),
            _ => Err(damaged(
                newest,
                "it does not point to the full backup that its name refers to",
            )),
        };
        self.get_parsed(newest, parse).await
    }

    /// Returns the newest full that is really there. A partial copy of a collection may lack the
    /// pointer to it, or the full that the newest pointer names.
    async fn find_newest_full(&self) -> Result<String, Fault> {
        let (expired, fulls) = try_join!(
            Box::pin(self.expired()),
            Box::pin(self.list_fulls_below(Path::default()))
        )?;
        for directory in fulls.iter().rev() {
            let path = LayerPath::full(directory.to_string());
            if !expired.contains(&path.full) && self.has_manifest(&path).await? {
                return Ok(path.full);
            }
        }
        self.latest().await
    }

    /// Returns whether a layer's manifest is there, and is no empty placeholder.
    pub(crate) async fn has_manifest(&self, path: &LayerPath) -> Result<bool, Fault> {
        let found = self.default_store().head(&layout::manifest(path)).await?;
        Ok(found.is_some_and(|meta| meta.size > 0))
    }

    /// Resolves a user's choice: `LATEST`, a subdirectory, or a backup id.
    ///
    /// # Errors
    /// As [`CollectionStore::resolve_subdir`].
    pub async fn choose(&self, text: &str) -> Result<ChainSelection, Fault> {
        let last = text.parse::<BackupId>().ok();
        let Some(id) = last else {
            let found = self.resolve_subdir(text).await;
            let full = found.map_err(|fault| match fault.code {
                ErrorCode::InvalidArgument => fault.hint(
                    "write it as YYYY/MM/DD-HHMMSS.ss, LATEST, or a backup id from the list of backups",
                ),
                _ => fault,
            })?;
            return Ok(ChainSelection { full, last });
        };
        match self.resolve_subdir(&id.full()).await {
            Ok(full) => Ok(ChainSelection { full, last }),
            Err(fault) if fault.code == ErrorCode::NotFound => {
                Err(no_backup(id, &self.uri().to_string()))
            }
            Err(fault) => Err(fault),
        }
    }

    /// Resolves `LATEST`, or a subdirectory with or without surrounding slashes, to the directory
    /// of a full.
    ///
    /// # Errors
    /// `NotFound` if the full does not exist or has expired. `InvalidArgument` if the text is not
    /// the directory of a full.
    pub async fn resolve_subdir(&self, text: &str) -> Result<String, Fault> {
        if text.eq_ignore_ascii_case(LATEST) {
            return self.find_newest_full().await;
        }
        let full = text.trim_matches('/');
        if !is_full_subdir(full) {
            return Err(Fault::invalid(format!(
                "\"{}\" is not the directory of a full backup",
                text.escape_debug()
            ))
            .hint("write it as YYYY/MM/DD-HHMMSS.ss, or LATEST"));
        }
        self.check_not_expired(full).await?;
        let path = LayerPath::full(full);
        match self.default_store().head(&layout::manifest(&path)).await? {
            Some(_) => Ok(path.full),
            None => Err(no_full(format!(
                "there is no full backup in {full} of {}",
                self.uri()
            ))),
        }
    }

    /// Keeps the layers that have a manifest, in order. Queries the store only for those that are
    /// not in the index.
    async fn finished(
        &self,
        layers: Vec<LayerPath>,
        known: &BTreeMap<LayerPath, IndexLine>,
    ) -> Result<Vec<LayerPath>, Fault> {
        let default_store = &self.default_store();
        let found: Vec<Option<LayerPath>> = futures::stream::iter(layers)
            .map(|path| async move {
                if known.contains_key(&path) {
                    return Ok(Some(path));
                }
                let manifest = default_store.head(&layout::manifest(&path)).await?;
                Ok::<_, Fault>(manifest.map(|_| path))
            })
            .buffered(CONCURRENCY)
            .try_collect()
            .await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Returns the immediate subdirectories whose names match `is_wanted`, sorted.
    async fn descend(
        &self,
        directories: Vec<Path>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<Path>, Fault> {
        let listed: Vec<ListResult> = futures::stream::iter(directories)
            .map(|directory| async move { self.list_directory(&directory).await })
            .buffered(CONCURRENCY)
            .try_collect()
            .await?;
        let mut found: Vec<Path> = listed
            .into_iter()
            .flat_map(|result| result.common_prefixes)
            .filter(|at| at.filename().is_some_and(&is_wanted))
            .collect();
        found.sort();
        Ok(found)
    }

    /// Lists the direct contents of a directory. The result is empty if the directory does not
    /// exist.
    pub(crate) async fn list_directory(&self, at: &Path) -> Result<ListResult, Fault> {
        let prefix = (!at.as_ref().is_empty()).then_some(at);
        let default_store = self.default_store();
        default_store
            .retrying(|| {
                let list = default_store.objects().list_with_delimiter(prefix);
                within(LIST_DEADLINE, "listing", at, list)
            })
            .await
    }
}
