//! Measures the cost of writing to and reading from stores: `cargo bench -p holdfast-collection`.
//!
//! The same tuple file is written to a store under many names and read back, with the calls that
//! workers use. These verify the length and digest of every object. Real servers run in their own
//! processes, so this process's CPU time is the client's. The rounds of all stores alternate.
//!
//! A directory is the simplest durable store, so all results are also shown as ratios to it. Each
//! store is also measured with encryption, and the cost of digests alone has its own line.

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use holdfast_collection::{
    CollectionStore, CollectionUri, DataName, StoreOptions, StoreProvider, SystemStores,
};
use holdfast_env::Env;
use holdfast_format::{DataKey, Envelope, TupleFileOptions, TupleFileSummary, TupleFileWriter};
use holdfast_store_testing::{Azurite, Seaweed};
use holdfast_types::{Digest, Epoch, JobId, LayerPath, ObjectRef, TaskId};
use rustix::time::{ClockId, clock_gettime};
use std::sync::Arc;

/// The size of an object in bytes, about the stored size of a 16 MiB part. All written data must
/// fit into the test servers.
const OBJECT: usize = 8 << 20;
/// The number of objects that a round writes and reads.
const OBJECTS: u32 = 8;
/// The number of concurrent requests.
const STREAMS: usize = 2;
/// The number of rounds after the warm-up round.
const ROUNDS: usize = 3;

/// Returns this process's CPU seconds, in user and kernel mode.
fn computed() -> f64 {
    seconds(ClockId::ProcessCPUTime)
}

/// Returns the elapsed seconds.
fn passed() -> f64 {
    seconds(ClockId::Monotonic)
}

fn seconds(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Builds an incompressible tuple file of the object size.
fn object() -> (Bytes, TupleFileSummary) {
    let mut writer = TupleFileWriter::new(1, TupleFileOptions::default()).expect("a level");
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let mut rows = Vec::new();
    while rows.len() < OBJECT {
        rows.extend_from_slice(&1_i16.to_be_bytes());
        rows.extend_from_slice(&4096_i32.to_be_bytes());
        for _ in 0..512 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            rows.extend_from_slice(&state.to_be_bytes());
        }
    }
    assert_eq!(writer.push(&rows).expect("rows"), rows.len());
    writer.finish().expect("closes")
}

/// A store and its measurements.
struct Subject {
    name: String,
    store: CollectionStore,
    rounds: Vec<Timings>,
}

/// Seconds per 10^9 bytes.
#[derive(Clone, Copy)]
struct Timings {
    write_computed: f64,
    write_passed: f64,
    read_computed: f64,
    read_passed: f64,
}

impl Subject {
    async fn open(name: &str, uri: &str, options: StoreOptions) -> Self {
        let env = Env::system();
        let provider: Arc<dyn StoreProvider> = Arc::new(SystemStores::with_options(&env, options));
        let uri: CollectionUri = uri.parse().expect("a legal URI");
        let store = CollectionStore::open(&provider, &uri, &env).await;
        Self {
            name: name.to_owned(),
            store: store.expect("opens"),
            rounds: Vec::new(),
        }
    }

    /// Returns the same store with encrypted objects.
    fn encrypted(&self) -> Self {
        let key = DataKey::from_slice(&[7; 32]).expect("32 bytes");
        Self {
            name: format!("{}, encrypted", self.name),
            store: self.store.with_envelope(Envelope::Sealed(key)),
            rounds: Vec::new(),
        }
    }

    /// Writes objects under unused names, and reads them back. `round` must differ for every call
    /// and subject.
    async fn measure(&self, round: u64, file: &Bytes, summary: &TupleFileSummary) -> Timings {
        let path = LayerPath::full("2026/12/01-120000.00");
        let task = TaskId {
            job: JobId(round + 1),
            index: 0,
        };
        let name = |number| DataName::tuples(task, Epoch(1), number);
        let started = (computed(), passed());
        let objects: Vec<ObjectRef> = stream::iter(0..OBJECTS)
            .map(|number| {
                // Use a fresh buffer, as a real writer does.
                let chunks = vec![file.to_vec().into()];
                self.store.put_tuples(&path, name(number), chunks, summary)
            })
            .buffered(STREAMS)
            .try_collect()
            .await
            .expect("is written");
        let written = (computed(), passed());
        stream::iter(&objects)
            .map(|object| self.store.get_verified(&path, object))
            .buffered(STREAMS)
            .try_for_each(|bytes| async move {
                assert_eq!(bytes.len(), file.len());
                Ok(())
            })
            .await
            .expect("is read");
        let read = (computed(), passed());
        let bytes = file.len() as f64 * f64::from(OBJECTS) / 1e9;
        Timings {
            write_computed: (written.0 - started.0) / bytes,
            write_passed: (written.1 - started.1) / bytes,
            read_computed: (read.0 - written.0) / bytes,
            read_passed: (read.1 - written.1) / bytes,
        }
    }

    fn median(&self, of: impl Fn(&Timings) -> f64) -> f64 {
        let mut values: Vec<f64> = self.rounds.iter().map(of).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    }
}

/// Returns the seconds needed to digest 10^9 bytes.
fn digesting(file: &Bytes) -> f64 {
    let mut rounds: Vec<f64> = (0..=ROUNDS)
        .map(|_| {
            let started = computed();
            std::hint::black_box(Digest::of(std::hint::black_box(file)));
            (computed() - started) * 1e9 / file.len() as f64
        })
        .collect();
    rounds.sort_by(f64::total_cmp);
    rounds[rounds.len() / 2]
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let (file, summary) = object();
    let directory = tempfile::tempdir().expect("a directory");
    let weed = Seaweed::shared();
    let azurite = Azurite::shared();
    let file_uri = format!("file://{}", directory.path().join("c").display());
    let usual = StoreOptions::default;
    let trusting = StoreOptions {
        certificates: Some(weed.certificate().as_bytes().into()),
        ..usual()
    };
    let s3 = |more: &str| weed.uri(&weed.bucket(), more);
    let tls = weed.uri_at(&weed.secure_endpoint(), &weed.bucket(), "");
    let clear = [
        Subject::open("directory", &file_uri, usual()).await,
        Subject::open("S3, CRC64NVME", &s3(""), usual()).await,
        Subject::open("S3, SHA-256", &s3("HOLDFAST_CHECKSUM=sha256"), usual()).await,
        Subject::open("S3, TLS", &tls, trusting).await,
        Subject::open("Azure", &azurite.uri(&azurite.container()), usual()).await,
    ];
    let mut subjects: Vec<Subject> = Vec::new();
    for subject in clear {
        let encrypted = subject.encrypted();
        subjects.extend([subject, encrypted]);
    }
    let mut number = 0;
    for round in 0..=ROUNDS {
        for subject in &mut subjects {
            number += 1;
            let measured = subject.measure(number, &file, &summary).await;
            // The first round opens the connections.
            if round > 0 {
                subject.rounds.push(measured);
            }
        }
    }
    println!(
        "{:<26} processor seconds for 10^9 bytes    10^6 bytes a second   of a directory's seconds",
        ""
    );
    println!(
        "{:<26} {:>10} {:>10} {:>14} {:>10} {:>14} {:>8}",
        "", "write", "read", "write", "read", "write", "read"
    );
    let base = (
        subjects[0].median(|timings| timings.write_computed),
        subjects[0].median(|timings| timings.read_computed),
    );
    for subject in &subjects {
        let write = subject.median(|timings| timings.write_computed);
        let read = subject.median(|timings| timings.read_computed);
        println!(
            "{:<26} {write:>10.3} {read:>10.3} {:>14.0} {:>10.0} {:>14.2} {:>8.2}",
            subject.name,
            1000.0 / subject.median(|timings| timings.write_passed),
            1000.0 / subject.median(|timings| timings.read_passed),
            write / base.0,
            read / base.1,
        );
    }
    let digest = digesting(&file);
    println!("{:<26} {digest:>10.3} {digest:>10.3}", "a digest alone");
}
