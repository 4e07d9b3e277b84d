//! One bucket of the store, which executes requests as they arrive.

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt};
use holdfast_format::decode_pack;
use holdfast_types::SegmentId;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use rand::RngExt;
use std::fmt;
use std::sync::Arc;

use super::{STOP_DRAIN, SimStore};
use crate::mutant::Mutant;
use crate::places::is_stray;
use crate::trace;

const NAME: &str = "simulated store";
/// After this long without a command, every lease of a simulated cluster has ended.
const UNCOORDINATED: std::time::Duration = std::time::Duration::from_secs(8);

/// The fraction of objects that a mutant affects.
const MUTATION: f64 = 0.05;
/// The suffix of a manifest's key.
const MANIFEST: &str = "/MANIFEST";

/// One bucket. It records everything that was ever written to it.
#[derive(Debug, Clone)]
pub(super) struct Bucket {
    pub(super) objects: Arc<InMemory>,
    pub(super) place: String,
    pub(super) sim_store: SimStore,
    pub(super) host: String,
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{NAME} {}", self.place)
    }
}

pub(super) fn refused(operation: &str) -> Error {
    Error::NotImplemented {
        operation: operation.to_owned(),
        implementer: NAME.to_owned(),
    }
}

/// Returns `<full>/<member>` and the end of each segment in an object.
fn list_segments(location: &Path, payload: &PutPayload) -> Option<Vec<(String, u64)>> {
    let mut parts = location.as_ref().strip_prefix("log/")?.rsplitn(3, '/');
    let ids = match parts.next()?.parse::<SegmentId>() {
        Ok(id) => vec![id],
        Err(_) => {
            let packed = decode_pack(&payload.clone().into()).ok()?;
            packed.iter().map(|segment| segment.id).collect()
        }
    };
    let (owner, _database) = parts.nth(1)?.rsplit_once('-')?;
    Some(ids.iter().map(|id| (owner.to_owned(), id.end)).collect())
}

impl Bucket {
    /// Stores an object, unless a mutant drops or corrupts it.
    async fn keep(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let strikes = {
            let mut shared = self.sim_store.lock();
            let is_exposed = match shared.mutant {
                Some(Mutant::LostSegments) => list_segments(location, &payload).is_some(),
                other => other.is_some() && location.as_ref().contains("/data/"),
            };
            is_exposed && shared.rng.random_bool(MUTATION)
        };
        let mutant = self.sim_store.lock().mutant.filter(|_| strikes);
        match mutant {
            Some(Mutant::ForgetfulStore | Mutant::LostSegments) => Ok(PutResult {
                e_tag: None,
                version: None,
                extensions: Default::default(),
            }),
            Some(Mutant::RottenStore) => {
                let mut bytes: Vec<u8> = payload.iter().flatten().copied().collect();
                if let Some(byte) = bytes.last_mut() {
                    *byte ^= 1;
                }
                self.objects.put_opts(location, bytes.into(), options).await
            }
            _ => self.objects.put_opts(location, payload, options).await,
        }
    }

    /// Applies a put.
    pub(super) async fn put_now(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let result = self.keep(location, payload.clone(), options).await?;
        self.witness(location, &payload);
        self.note("put", location, payload.content_length());
        Ok(result)
    }

    fn note(&self, what: &str, location: &Path, length: usize) {
        trace::event(
            &self.host,
            format_args!("store {what} {}/{location} {length}", self.place),
        );
    }

    /// Records a key's content. If the key had different content before, records a violation.
    fn witness(&self, location: &Path, payload: &PutPayload) {
        let mut bytes = Vec::with_capacity(payload.content_length());
        payload
            .iter()
            .for_each(|chunk| bytes.extend_from_slice(chunk));
        let content = trace::fingerprint(&bytes);
        let key = format!("{}/{location}", self.place);
        let mut shared = self.sim_store.lock();
        shared.puts += 1;
        if let Some((_, name)) = key.split_once("/data/") {
            let now = trace::now();
            shared.put_at.entry(name.to_owned()).or_insert(now);
            if self.place.contains('-') {
                shared.local_puts += 1;
            }
        }
        let segments = list_segments(location, payload);
        let has_rows = segments.is_some() || key.contains("/data/");
        if has_rows && is_stray(&shared.tiers, &self.place, &self.host) {
            shared.strays.push(format!("{key} by {}", self.host));
        }
        let is_segment = segments.is_some();
        if is_segment && trace::now().saturating_sub(shared.last_command) > UNCOORDINATED {
            shared.lone_segments += 1;
        }
        for (owner, end) in segments.iter().flatten() {
            let has_commits = !shared.segments.contains(&(owner.clone(), *end));
            if has_commits && let Some((full, _member)) = owner.rsplit_once('/') {
                shared.last_segment = Some((self.place.clone(), location.clone(), full.to_owned()));
            }
        }
        shared.segments.extend(segments.into_iter().flatten());
        if key.ends_with(MANIFEST) {
            shared.manifests.insert(key.clone());
        }
        let is_of_follower = key.contains("/log/") && self.host.starts_with("work-");
        if is_of_follower || key.ends_with(MANIFEST) {
            shared
                .last_progress
                .insert(self.place.clone(), trace::now());
        }
        let begun = shared.begun.get(location.as_ref());
        let is_abandoned = begun.is_some_and(|begun| trace::now() - *begun >= STOP_DRAIN);
        let is_of_worker = is_segment || key.contains("/data/");
        if is_of_worker && !is_abandoned && shared.resting.iter().any(|path| key.starts_with(path))
        {
            shared.late.push(key.clone());
        }
        match shared.history.insert(key.clone(), content) {
            Some(before) if before != content => shared.overwrites.push(key),
            _ => {}
        }
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        if options.mode != PutMode::Create {
            let key = format!("{}/{location} (not put-once)", self.place);
            self.sim_store.lock().overwrites.push(key);
        }
        let answer = self.sim_store.send(self, location, payload, options);
        answer.await.unwrap_or_else(|_| Err(refused("put")))
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(refused("put_multipart_opts"))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.objects.get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let bucket = self.clone();
        let deleted = self.objects.delete_stream(locations);
        deleted
            .inspect(move |result| {
                if let Ok(location) = result {
                    let key = format!("{}/{location}", bucket.place);
                    let mut shared = bucket.sim_store.lock();
                    shared.deletions += 1;
                    shared.manifests.remove(&key);
                    drop(shared);
                    bucket.note("delete", location, 0);
                }
            })
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(refused("copy_opts"))
    }
}
