//! Lists a source's collections and opens their chains, with the access data of the form.

use futures::future::join_all;
use holdfast_client::{has_recovery_point, v1};
use holdfast_types::{Digest, Fault, Role};

use super::tracks::{Track, TrackChain};
use crate::backup_access::{first_and_others, keys, known_collections, without_secrets};
use crate::context::Context;
use crate::lookup::find;

/// The backups of one source.
pub(super) struct SourceBackups {
    pub(super) source: v1::Source,
    pub(super) tracks: Vec<Track>,
    /// The errors of the collections that could not be listed.
    pub(super) errors: Vec<Fault>,
    schedules: Vec<v1::Schedule>,
}

impl SourceBackups {
    /// Lists the collection that the form names, or else all that the cluster knows.
    pub(super) async fn load(cx: &Context, name: &str) -> Result<Self, Fault> {
        let (sources, schedules) =
            tokio::try_join!(cx.api.list_sources(), cx.api.list_schedules())?;
        let source = find(&sources.sources, name)?.clone();
        let mut schedules = schedules.schedules;
        schedules.retain(|schedule| schedule.source == name);
        let collections = match typed_stores(cx) {
            Some(stores) => vec![stores],
            None => known_collections(&source, &schedules),
        };
        let listings: Vec<_> = collections
            .iter()
            .map(|collection| list(cx, name, collection))
            .collect();
        let mut tracks = Vec::new();
        let mut errors = Vec::new();
        for listing in join_all(listings).await {
            match listing {
                Ok(listed) => tracks.extend(listed),
                Err(fault) => errors.push(fault),
            }
        }
        Ok(Self {
            source,
            tracks,
            errors,
            schedules,
        })
    }

    /// Returns the track that the form or a link names. The default is the newest one of the whole
    /// source.
    pub(super) fn selected(&self, cx: &Context) -> Option<&Track> {
        self.tracks.iter().max_by_key(|track| {
            let mut chains = track.chains.iter();
            (
                track_key(track) == cx.param("track"),
                chains.any(|chain| chain.listed.subdir == cx.param("subdir")),
                track
                    .stores
                    .first()
                    .is_some_and(|store| store == cx.param("from")),
                (track.is_whole(), track.target.is_some(), track.end()),
            )
        })
    }

    /// Returns the schedules that write to a track.
    pub(super) fn schedules_of<'a>(
        &'a self,
        track: &'a Track,
    ) -> impl Iterator<Item = &'a v1::Schedule> {
        self.schedules.iter().filter(move |schedule| {
            let target = schedule.target.clone().unwrap_or_default();
            track.stores.first() == Some(&schedule.into)
                && track.target.as_ref().is_none_or(|own| *own == target)
        })
    }

    /// Returns the address by which jobs name a track's collection.
    pub(super) fn find_address<'a>(&'a self, track: &'a Track) -> &'a str {
        let mut known = self.source.collections.iter();
        match known.find(|collection| collection.stores == track.stores) {
            Some(collection) => &collection.address,
            None => track
                .stores
                .first()
                .map_or("", |store| without_secrets(store)),
        }
    }

    /// Returns whether the cluster knows that a track has a collected log.
    pub(super) fn is_followed(&self, track: &Track) -> bool {
        let store = track.stores.first().map(|store| without_secrets(store));
        let mut parts = self
            .source
            .protection
            .iter()
            .filter(|part| part.target == track.target);
        self.schedules_of(track).any(has_recovery_point)
            || parts.any(|part| {
                part.log
                    .as_ref()
                    .is_some_and(|log| Some(&*log.collection) == store)
            })
    }

    /// Returns the schedule whose stored keys the caller may try on a track, or 0.
    pub(super) fn key_schedule(&self, cx: &Context, track: &Track) -> u64 {
        let found = self
            .schedules_of(track)
            .find(|schedule| schedule.keys.is_some());
        match found {
            Some(schedule) if cx.may(Role::Admin, &self.source.name) => schedule.id,
            _ => 0,
        }
    }

    /// Reads the layers of a chain.
    pub(super) async fn show(
        &self,
        cx: &Context,
        track: &Track,
        chain: &TrackChain,
    ) -> Result<v1::ShowBackupResponse, Fault> {
        let encryption = keys(cx, self.key_schedule(cx, track)).filter(|_| chain.listed.encrypted);
        // The cluster opens a manual backup that has the keys of its source.
        let may_lack_key = chain.listed.encrypted && encryption.is_none();
        let (collection, more_collections) = first_and_others(&track.stores);
        let request = v1::ShowBackupRequest {
            collection,
            more_collections,
            subdir: chain.listed.subdir.clone(),
            encryption,
            log_windows: true,
            ..v1::ShowBackupRequest::default()
        };
        match cx.api.show_backup(request).await {
            Err(fault) if may_lack_key && !fault.is_retryable() => {
                let fault = Fault::precondition("this backup is encrypted");
                Err(fault.hint("enter its passphrase or KMS key below"))
            }
            other => other,
        }
    }
}

async fn list(cx: &Context, source: &str, stores: &[String]) -> Result<Vec<Track>, Fault> {
    let (collection, _) = first_and_others(stores);
    let request = |revisions| v1::ListBackupsRequest {
        collection: collection.clone(),
        backups: true,
        revisions,
        options: false,
    };
    let listing = async {
        let chains = cx.api.list_backups(request(false)).await?.chains;
        // Only the manifests have the history of another cluster's backups, and they are slow.
        if chains
            .iter()
            .any(|chain| chain.source.is_empty() && !chain.encrypted)
        {
            Ok(cx.api.list_backups(request(true)).await?.chains)
        } else {
            Ok::<_, Fault>(chains)
        }
    };
    let chains = listing.await.map_err(|fault| {
        fault.context(format_args!("cannot list {}", without_secrets(&collection)))
    })?;
    Ok(Track::group(source, stores, chains))
}

/// Identifies a track in forms and addresses.
pub(super) fn track_key(track: &Track) -> String {
    let store = track
        .stores
        .first()
        .map_or("", |store| without_secrets(store));
    let digest = Digest::of(format!("{store} {:?}", track.target).as_bytes());
    digest.to_string().chars().take(12).collect()
}

/// The stores that the reader has typed, with their credentials.
pub(super) fn typed_stores(cx: &Context) -> Option<Vec<String>> {
    let lines = cx.param("stores").lines().map(str::trim);
    let stores: Vec<String> = lines
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect();
    (!stores.is_empty()).then_some(stores)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_uri_is_shown_without_credentials() {
        for (uri, shown) in [
            ("s3://b/p?AWS_SECRET_ACCESS_KEY=hush", "s3://b/p"),
            ("s3://key:hush@b/p", "URI"),
            ("s3://b/p&AWS_SECRET_ACCESS_KEY=hush", "URI"),
            ("file:///a@b", "file:///a@b"),
            ("external://vault/shop", "external://vault/shop"),
        ] {
            assert_eq!(without_secrets(uri), shown);
        }
    }
}
