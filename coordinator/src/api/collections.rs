//! Client views of collections. Any node reads them directly from the collections.

use crate::kept_links;
use futures::FutureExt;
use futures::future::try_join3;
use futures::{StreamExt, TryStreamExt};
use holdfast_collection::{BackupId, ChainSummary, CollectionStore, Freshness, VerifyReport};
use holdfast_format::{
    Layer, LayerRelation, Manifest, ManifestEntry, ManifestMember, PointRequest,
    describe_unreachable_log,
};
use holdfast_ledger::LayerRecord;
use holdfast_proto::v1;
use holdfast_types::{
    AsOf, DatabaseName, ErrorCode, Fault, Findings, HeldRows, Hlc, LayerPath, Lsn, MemberName,
    Position, RelationId, Timestamp, printable,
};
use std::collections::BTreeMap;

use super::log_windows::{log_end, log_windows};
use crate::collected_log::{reached_position, runs_after};
use crate::core::{Core, MANY_CALLS_TIMEOUT, bounded_by};
use crate::jobs::expiry::{Forecast, ListedChain, find_taken_up, forecast, read_retention};
use crate::location::Collection;
use crate::read_keys::ReadKeys;
use crate::submit::wire_target;

/// Lists the chains of a collection, oldest first. Their layers and ends come from the index.
pub(super) async fn list(
    core: &Core,
    request: v1::ListBackupsRequest,
) -> Result<v1::ListBackupsResponse, Fault> {
    let collection = Collection::to_restore(core, &request.collection, &[])?;
    let store = core.open_existing(&collection).await?;
    let listing = async {
        let latest = match store.resolve_subdir("LATEST").await {
            Ok(latest) => Some(latest),
            Err(fault) if fault.code == ErrorCode::NotFound => None,
            Err(fault) => return Err(fault),
        };
        let mut chains = store.summaries().await?;
        let remains: Vec<String> = store
            .list_remains()
            .await?
            .into_iter()
            .map(|(full, _)| full)
            .collect();
        chains.retain(|chain| !remains.contains(&chain.full));
        let pins = store.pins().await?;
        let mut lineages = store.recorded_lineages().await?;
        lineages.extend(find_taken_up(core, &store).await?);
        let listed: Vec<ListedChain<'_>> = chains
            .iter()
            .map(|chain| ListedChain {
                full: &chain.full,
                start: chain.start.wall,
                end: chain.end.wall,
                pin: pins.get(&chain.full).map(String::as_str),
                lineage: lineages.get(&chain.full).copied(),
            })
            .collect();
        let address = collection.to_string();
        let forecasts = core
            .replica
            .read(|ledger| forecast(ledger, &address, &listed));
        let view = |(chain, forecast): (&ChainSummary, Forecast)| v1::Chain {
            start: show(chain.start),
            end: show(chain.end),
            layers: u32::try_from(chain.layers.len()).unwrap_or(u32::MAX),
            encrypted: chain.is_sealed,
            latest: latest.as_ref() == Some(&chain.full),
            subdir: chain.full.clone(),
            expires: forecast
                .expires
                .map(|at| at.to_string())
                .unwrap_or_default(),
            kept: forecast.kept,
            pin: pins.get(&chain.full).cloned().unwrap_or_default(),
            ..v1::Chain::default()
        };
        let mut views: Vec<_> = chains.iter().zip(forecasts).map(view).collect();
        if request.options {
            let fulls: Vec<_> = chains
                .iter()
                .map(|chain| options_of_full(&store, chain))
                .collect();
            let options: Vec<_> = futures::stream::iter(fulls)
                .buffered(READ_AHEAD)
                .collect()
                .await;
            for (view, options) in views.iter_mut().zip(options) {
                view.options = options;
            }
        }
        if request.backups {
            for (view, chain) in views.iter_mut().zip(&chains) {
                view.backups = backups(&store, chain, &request).await?;
            }
        }
        core.replica.read(|ledger| {
            for view in &mut views {
                let layers = ledger.catalogue().chain(&address, &view.subdir);
                add_records(view, &layers);
            }
        });
        let is_open = |chain: &ChainSummary| Some(&chain.full) == latest.as_ref();
        Ok((views, chains.into_iter().find(is_open), remains))
    };
    let what = format!("listing {}", store.uri());
    let (mut chains, latest, remains) = core.bounded(&what, listing).await?;
    if let Some(latest) = latest.filter(|chain| request.options && !chain.is_sealed) {
        // As with options, an unreadable log must not hide the chains.
        let end = core.bounded(&what, Box::pin(end_of_log(&store, &latest)));
        let view = chains.iter_mut().find(|view| view.latest);
        if let (Ok(Some(end)), Some(view)) = (end.await, view) {
            view.log_end = end.to_string();
        }
    }
    Ok(v1::ListBackupsResponse { chains, remains })
}

async fn end_of_log(
    store: &CollectionStore,
    chain: &ChainSummary,
) -> Result<Option<Timestamp>, Fault> {
    let Some((path, _)) = chain.layers.last() else {
        return Ok(None);
    };
    let layer = store.load_layer(path).await?;
    log_end(store, &layer.manifest).await
}

/// Adds the ledger's records of a chain's layers, which are sorted by end and then by start.
fn add_records(chain: &mut v1::Chain, layers: &[&LayerRecord]) {
    let Some(first) = layers.first() else { return };
    chain.source = first.source.to_string();
    chain.target = Some(wire_target(&first.target));
    // A compaction has the id of the last layer that it replaces. That layer comes later, and wins.
    let by_id = layers
        .iter()
        .map(|layer| (BackupId::of(&layer.path).to_string(), *layer));
    let by_id: BTreeMap<String, &LayerRecord> = by_id.collect();
    for backup in &mut chain.backups {
        backup.recorded = by_id.get(&backup.id).map(|layer| v1::RecordedBackup {
            end: show(layer.end),
            revision_history: layer.history && layer.start.is_some(),
            file_bytes: layer.stored.0,
        });
    }
}

/// The number of manifests that a listing reads at once.
const READ_AHEAD: usize = 16;

/// A manifest's options, safe to print: another program may have written the collection.
fn options_of(manifest: &Manifest) -> BTreeMap<String, String> {
    let options = manifest
        .options
        .iter()
        .filter(|(name, _)| *name != kept_links::OPTION);
    options
        .map(|(name, value)| (printable(name), printable(value)))
        .collect()
}

/// An unreadable manifest gives no options. It must not hide the other chains from the list.
async fn options_of_full(
    store: &CollectionStore,
    chain: &ChainSummary,
) -> BTreeMap<String, String> {
    if chain.is_sealed {
        return BTreeMap::new();
    }
    let layer = store.load_layer(&LayerPath::full(&chain.full)).await;
    layer
        .map(|layer| options_of(&layer.manifest))
        .unwrap_or_default()
}

/// Lists the backups of a chain, oldest first. Layers with the same end count as one backup: a
/// merged layer and the last layer that it replaces.
async fn backups(
    store: &CollectionStore,
    chain: &ChainSummary,
    request: &v1::ListBackupsRequest,
) -> Result<Vec<v1::Backup>, Fault> {
    let with_revisions = request.revisions;
    let with_options = request.options;
    let reads_manifests = (with_revisions || with_options) && !chain.is_sealed;
    let layers = futures::stream::iter(chain.layers.clone());
    let views = layers.map(|(path, end)| async move {
        let layer = if reads_manifests {
            store.load_layer_unless_sealed(&path).await?
        } else {
            None
        };
        let manifest = |is_wanted: bool| match &layer {
            Some(layer) if is_wanted => Some(&layer.manifest),
            _ => None,
        };
        let since = manifest(with_revisions).and_then(Manifest::history_after);
        Ok::<_, Fault>(v1::Backup {
            id: BackupId::of(&path).to_string(),
            end: show(end),
            revision_start: since.map(show).unwrap_or_default(),
            options: manifest(with_options).map(options_of).unwrap_or_default(),
            recorded: None,
        })
    });
    let mut found: Vec<v1::Backup> = views.buffered(READ_AHEAD).try_collect().await?;
    found.dedup_by(|same, kept| {
        let is_same = same.id == kept.id;
        // A merged layer has no revision history, but the layer that it replaces may.
        if is_same && kept.revision_start.is_empty() {
            kept.revision_start = std::mem::take(&mut same.revision_start);
        }
        if is_same {
            kept.options.append(&mut same.options);
        }
        is_same
    });
    Ok(found)
}

/// Returns one chain in detail.
pub(super) async fn show_chain(
    core: &Core,
    request: v1::ShowBackupRequest,
) -> Result<v1::ShowBackupResponse, Fault> {
    let keys = ReadKeys::parse(request.encryption)?;
    let collection = Collection::to_restore(core, &request.collection, &request.more_collections)?;
    let mut store = core.open_existing(&collection).await?;
    if !request.check_files {
        store = store.with_cache(Freshness::Recent);
    }
    let subdir = match request.subdir.as_str() {
        "" => "LATEST",
        text => text,
    };
    let what = format!("reading the chain in {}", store.uri());
    let chosen = core.bounded(&what, store.choose(subdir)).await?;
    let open = keys.open(core, &collection, &store, &chosen.full).await?;
    let store = open.store;
    let chain = core.bounded(&what, store.load_chosen(&chosen)).await?;
    let lost = async {
        if chosen.last.is_some() {
            return Ok(chain
                .broken()
                .iter()
                .map(|(_, fault)| fault.to_string())
                .collect());
        }
        let lost = core.bounded(&what, store.lost_layers(&chain)).await?;
        Ok(lost.iter().map(|layer| layer.fault.to_string()).collect())
    };
    let runs = async {
        let Some(newest) = chain.last() else {
            return Ok(Vec::new());
        };
        let listing = runs_after(&store, &newest.manifest, |_, _| true, None);
        match bounded_by(MANY_CALLS_TIMEOUT, &what, Box::pin(listing)).await {
            // A member's store was not given, so its log is unknown.
            Err(fault) if fault.code == ErrorCode::NotFound => Ok(Vec::new()),
            other => other,
        }
    };
    let file_lists = store.read_file_lists_ahead(&chain).map(Ok);
    let (mut problems, runs, ()): (Vec<String>, _, _) =
        try_join3(Box::pin(lost), Box::pin(runs), Box::pin(file_lists)).await?;
    let as_of = match request.as_of.as_str() {
        "" => Ok(None),
        text => match text.parse::<AsOf>()?.resolve(core.env.clock.now()) {
            Position::Hlc(at) => Ok(Some(at)),
            // An LSN belongs to one member, which is not named here.
            other => Err(other),
        },
    };
    // If the chain does not cover the instant, no layer is marked as read.
    let read = as_of.ok().and_then(|as_of| chain.resolve_as_of(as_of).ok());
    let read = read.map(|point| point.layers).unwrap_or_default();
    let mut layers = Vec::new();
    let mut findings = Findings::default();
    let mut room = MAX_LISTED_FILES;
    let mut files_left_out = 0u64;
    for layer in chain.all_layers() {
        let check = request.check_files.then_some(&mut findings);
        let mut files = FileViews {
            room: if request.list_files { room } else { 0 },
            views: Vec::new(),
        };
        let mut view = layer_view(core, &store, layer, check, &mut files).await?;
        if request.list_files {
            room -= files.views.len();
            files_left_out += view.objects.saturating_sub(files.views.len() as u64);
        }
        view.files = files.views;
        view.is_read = read.iter().any(|read| read.digest == layer.digest);
        if chain.stands_for(layer) > 1 {
            view.mark_compacted();
        }
        layers.push(view);
    }
    let problems_left_out = findings.objects.saturating_sub(findings.named.len() as u64);
    problems.extend(findings.named);
    let mut restorable = chain.restorable();
    if let Some(newest) = chain.last().map(|layer| &layer.manifest) {
        let latest = chain.choose_point(&PointRequest::Latest, &runs)?;
        let until = if latest.segments.is_empty() {
            None
        } else {
            latest.at.time()
        };
        let after = newest.ended_by().wall;
        match until {
            Some(until) if after < until => restorable.push(format!("({after}, {until}]")),
            Some(until) => restorable.push(until.to_string()),
            None => {}
        }
        problems.extend(describe_unreachable_log(&runs, until.unwrap_or(after)));
    }
    let mut windows = Vec::new();
    if request.log_windows {
        let mut bases: Vec<&Manifest> = chain.all_layers().map(|layer| &layer.manifest).collect();
        bases.dedup_by_key(|manifest| manifest.end);
        let listing = Box::pin(log_windows(&store, &bases));
        match bounded_by(MANY_CALLS_TIMEOUT, &what, listing).await {
            Ok(listed) => windows = listed,
            Err(fault) if fault.code == ErrorCode::NotFound => {}
            Err(fault) if fault.code == ErrorCode::Corrupted => problems.push(fault.to_string()),
            Err(fault) => return Err(fault),
        }
    }
    let places_of = |member: &MemberName| {
        let mut places = chain.restorable_log(member);
        let newest = chain
            .last()
            .into_iter()
            .flat_map(|layer| &layer.manifest.members);
        let start = newest
            .filter(|recorded| recorded.name == *member)
            .find_map(|recorded| recorded.log_end());
        let open = start.zip(reached_position(member, &runs));
        let open = open.filter(|(start, end)| start < end);
        places.extend(open.map(|(start, end)| format!("[{}, {}]", Lsn::at(start), Lsn::at(end))));
        places
    };
    let retention = match chain.layers().next() {
        Some(full) if request.retention => {
            core.bounded(&what, read_retention(&store, &full.manifest))
                .await?
        }
        _ => None,
    };
    Ok(v1::ShowBackupResponse {
        retention,
        subdir: chosen.full,
        layers,
        restorable,
        problems,
        problems_left_out,
        files_left_out,
        log_windows: windows,
        logs: chain
            .members()
            .map(|member| v1::RestorableLog {
                member: member.to_string(),
                places: places_of(member),
            })
            .filter(|log| !log.places.is_empty())
            .collect(),
    })
}

/// The maximum number of objects in one response. More would not fit into a message.
const MAX_LISTED_FILES: usize = 20_000;

/// The objects of a layer, up to the remaining limit.
struct FileViews {
    room: usize,
    views: Vec<v1::LayerFile>,
}

impl FileViews {
    fn take(&mut self, manifest: &Manifest, entries: &[ManifestEntry]) {
        let room = self.room.saturating_sub(self.views.len());
        for entry in entries.iter().take(room) {
            let member = manifest.members.get(usize::from(entry.member));
            let relation = member.and_then(|member| member.relation(entry.relation));
            let name = relation.map(|held| held.relation.name.clone());
            let object = &entry.object;
            self.views.push(v1::LayerFile {
                path: format!("{}/data/{}", manifest.path, object.name),
                member: member
                    .map(|member| member.name.to_string())
                    .unwrap_or_default(),
                locality: member
                    .map(|member| member.locality.to_string())
                    .unwrap_or_default(),
                database: name
                    .as_ref()
                    .map(|name| name.database.clone())
                    .unwrap_or_default(),
                table: name.map(|name| name.table).unwrap_or_default(),
                start_key: entry.range.start.clone(),
                end_key: entry.range.end.clone(),
                rows: object.rows.0,
                size_bytes: object.logical.0,
                file_bytes: object.length.0,
            });
        }
    }
}

/// Builds the view of a layer and its tables. With `findings`, also checks all objects and their
/// lengths against a listing of the store.
async fn layer_view(
    core: &Core,
    store: &CollectionStore,
    layer: &Layer,
    findings: Option<&mut Findings>,
    files: &mut FileViews,
) -> Result<v1::Layer, Fault> {
    let manifest = &layer.manifest;
    let mut sizes: BTreeMap<(u16, RelationId), (u64, u64)> = BTreeMap::new();
    let mut report = VerifyReport::default();
    let presence = match findings {
        // There is no overall deadline, because each page has its own.
        Some(_) => Some(store.presence(manifest).await?),
        None => None,
    };
    let mut entries = store.entries(layer);
    let what = format!("reading the file list of {}", manifest.path);
    while let Some(batch) = core.bounded(&what, entries.try_next()).await? {
        for entry in &batch {
            let size = sizes.entry((entry.member, entry.relation)).or_default();
            size.0 += entry.object.rows.0;
            size.1 += entry.object.logical.0;
        }
        files.take(manifest, &batch);
        if let Some(presence) = &presence {
            presence.check(&batch, &mut report);
        }
    }
    if let Some(findings) = findings {
        findings.merge(&report.findings());
    }
    Ok(v1::Layer {
        path: manifest.path.to_string(),
        backup_type: if manifest.is_full() {
            "full"
        } else {
            "incremental"
        }
        .to_owned(),
        start: manifest.start().map(show).unwrap_or_default(),
        end: show(manifest.end),
        // A full contains a single instant, regardless of the requested option.
        revision_history: manifest.history && !manifest.is_full(),
        rows: manifest.totals.rows.0,
        size_bytes: manifest.totals.logical.0,
        file_bytes: manifest.totals.stored.0,
        objects: manifest.totals.objects,
        tables: tables_of(manifest, &sizes),
        job: manifest.job.0,
        source: manifest.source.to_string(),
        manifest_digest: layer.digest.to_string(),
        files: Vec::new(),
        is_read: false,
        target: Some(wire_target(&manifest.target)),
        options: options_of(manifest),
    })
}

/// Returns the rows and bytes of each table in a layer, given the `sizes` of its objects.
fn tables_of(
    manifest: &Manifest,
    sizes: &BTreeMap<(u16, RelationId), (u64, u64)>,
) -> Vec<v1::LayerTable> {
    // The relations of a log-based database share its objects, so their share is subtracted from
    // the database's.
    let mut tables = Vec::new();
    for (index, member) in (0u16..).zip(&manifest.members) {
        let of = |held: &LayerRelation| sizes.get(&(index, held.relation.id)).copied();
        let mut shared: BTreeMap<&DatabaseName, (u64, u64)> = BTreeMap::new();
        let mut own = Vec::with_capacity(member.relations.len());
        for held in &member.relations {
            let name = &held.relation.name;
            let (mut rows, mut size_bytes) = of(held).unwrap_or_default();
            if let Some(theirs) = HeldRows::of_definition(&held.relation.definition)
                && manifest.kind.is_logged()
            {
                rows += theirs.rows;
                size_bytes += theirs.bytes;
                let all = shared.entry(&name.database).or_default();
                *all = (all.0 + theirs.rows, all.1 + theirs.bytes);
            }
            own.push(v1::LayerTable {
                member: member.name.to_string(),
                database: name.database.clone(),
                table: name.table.clone(),
                rows,
                size_bytes,
                relation: held.relation.id.0,
            });
        }
        for (held, table) in member.relations.iter().zip(&mut own) {
            if held.relation.name.is_database()
                && let Some((rows, bytes)) = shared.get(&held.relation.name.database)
            {
                table.rows = table.rows.saturating_sub(*rows);
                table.size_bytes = table.size_bytes.saturating_sub(*bytes);
            }
        }
        let shown = member.relations.iter().zip(own).filter(|(held, _)| {
            // The rest of a log-based database's content is shown in the database's own row. A
            // database that the layer excludes is recorded as dropped.
            let is_there = manifest.kind.is_logged() && held.relation.dropped_at.is_none();
            !held.relation.name.is_database() || is_there || is_empty(member, held)
        });
        tables.extend(shown.map(|(_, table)| table));
    }
    tables
}

/// Returns whether a database that has its own entry has no table at the layer's end. Only then is
/// it shown.
fn is_empty(member: &ManifestMember, database: &LayerRelation) -> bool {
    let name = &database.relation.name.database;
    let mut there = member
        .relations
        .iter()
        .filter(|held| held.relation.dropped_at.is_none() && held.relation.name.database == *name);
    database.relation.dropped_at.is_none() && there.all(|held| held.relation.name.is_database())
}

/// Formats a position in the form that AS OF parses.
fn show(at: Hlc) -> String {
    AsOf::from(at).to_string()
}
