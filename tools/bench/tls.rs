//! `holdfast bench tls`: the same work with and without TLS, in alternating rounds.
//!
//! No option makes a coordinator serve workers without TLS. The one here runs on a thread of this
//! process, over a network that declares every peer a process of the cluster.

use async_trait::async_trait;
use holdfast_client::{ClientOptions, ControlApi, GrpcClient, v1};
use holdfast_env::{Connection, Env, Identity, Listener, Net};
use holdfast_types::Fault;
use serde::Serialize;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::cluster::{SOURCE, backup_request, source_request, succeeded, text};
use super::copy::start_source;
use super::data::{MIB, fill};
use super::fake_worker::{FakeWorkerContext, serve};
use super::process::usage;
use super::scratch;
use holdfast_cli::context::Context;
use holdfast_cli::demo::{Start, ThreadNode};
use holdfast_cli::exit::Exit;
use holdfast_cli::local_cluster::LocalCluster;
use holdfast_cli::output::{Output, Table};
use holdfast_cli::roles::{self, CoordinatorRole, Security};

/// The workers that send checkpoints, and the tasks that each has at once.
const WORKERS: (u32, u32) = (16, 256);
/// The jobs that one round submits, in each of two ways.
const SUBMISSIONS: u32 = 100;
/// The time between two checks whether the coordinator leads.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// What a round measures.
const FIGURES: [&str; 5] = [
    "backup",
    "backup, CPU",
    "1000 checkpoints",
    "submission",
    "submission, new connection",
];

#[derive(Serialize)]
struct FigureView {
    figure: &'static str,
    plaintext_ms: f64,
    tls_ms: f64,
    tls_against_plaintext: f64,
}

pub(super) async fn run(
    context: &Context,
    (size_mib, spans, rounds): (u64, u32, u32),
    directory: Option<String>,
) -> Result<Exit, Fault> {
    let mut silent = context.clone();
    silent.output = Output::new(true);
    // The seconds of each figure in each round: without TLS, and with it.
    let mut measured = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        context.output.note(format!("round {}", round + 1));
        for has_tls in [round % 2 == 0, round % 2 != 0] {
            let directory = scratch(directory.clone())?;
            let backup = backup(&silent, has_tls, size_mib * MIB, directory.path()).await?;
            let control = control(&silent, has_tls, spans, directory.path()).await?;
            measured[usize::from(has_tls)].push([&backup[..], &control].concat());
        }
    }
    let figures = FIGURES.into_iter().enumerate().map(|(index, figure)| {
        let [plaintext_ms, tls_ms] = (measured.each_ref())
            .map(|rounds| 1e3 * median(rounds.iter().map(|round| round[index]).collect()));
        FigureView {
            figure,
            plaintext_ms,
            tls_ms,
            tls_against_plaintext: tls_ms / plaintext_ms,
        }
    });
    let figures: Vec<FigureView> = figures.collect();
    context.output.result(&figures, || {
        let mut table = Table::new(&["figure", "plaintext, ms", "TLS, ms", "ratio"]);
        for figure in &figures {
            let numbers = [
                figure.plaintext_ms,
                figure.tls_ms,
                figure.tls_against_plaintext,
            ];
            let [plaintext, tls, ratio] = numbers.map(|number| format!("{number:.3}"));
            table.row([figure.figure.to_owned(), plaintext, tls, ratio]);
        }
        table.to_string()
    });
    Ok(Exit::Ok)
}

/// Backs up a member. Returns the elapsed time, and the CPU time of worker and member together.
async fn backup(
    context: &Context,
    has_tls: bool,
    size: u64,
    directory: &Path,
) -> Result<[f64; 2], Fault> {
    let cluster = LocalCluster::start(&context.env).await?;
    let key_file = has_tls.then(|| cluster.key_file());
    let member = start_source(context, &cluster, SOURCE, directory, key_file.clone()).await?;
    fill(context, &member.address(), key_file.as_deref(), size).await?;
    let started = context.env.clock.monotonic();
    let before = usage(std::process::id())?;
    let request = backup_request(&format!("file://{}/rows", text(directory)));
    let job = cluster.api().submit_backup(request).await?.job;
    succeeded(context, cluster.api(), job).await?;
    let seconds = (context.env.clock.monotonic() - started).as_secs_f64();
    let cpu_seconds = usage(std::process::id())?.cpu_seconds - before.cpu_seconds;
    cluster.stop().await;
    member.shutdown().await;
    Ok([seconds, cpu_seconds])
}

/// Returns the time for 1000 checkpoints, and for a submission on an open and a new connection.
async fn control(
    context: &Context,
    has_tls: bool,
    spans: u32,
    directory: &Path,
) -> Result<[f64; 3], Fault> {
    let key_file = text(&directory.join("cluster.key"));
    roles::make_key(&context.env, &key_file).await?;
    let (_coordinator, address) = start_coordinator(directory, &key_file).await?;
    let mut env = context.env.clone();
    if has_tls {
        env.net = roles::keyed_net(&env, &key_file).await?;
    }
    let addresses = [address.clone()];
    let connect = || GrpcClient::new(env.clone(), &addresses, ClientOptions::default());
    let api = connect()?;
    let member = [("member".to_owned(), "127.0.0.1:9".to_owned())];
    (api.register_source(source_request(SOURCE, member.into_iter()))).await?;

    let collection = directory.join("spans");
    let request = backup_request(&format!("file://{}", text(&collection)));
    let key = roles::read_key(&env, &key_file).await?;
    let fakes = FakeWorkerContext::new(env.clone(), key, spans, WORKERS.1, collection)?;
    let fakes = Rc::new(fakes);
    let workers = (0..WORKERS.0).map(|number| {
        Box::pin(serve(
            Rc::clone(&fakes),
            address.clone(),
            format!("w{number}"),
        ))
    });
    let job = async { succeeded(context, &api, api.submit_backup(request).await?.job).await };
    tokio::select! {
        biased;
        (ended, ..) = futures::future::select_all(workers) => {
            return ended.and(Err(Fault::internal("a fake worker ended")));
        }
        done = job => done.map(drop)?,
    }
    let checkpoints = 1000.0 / fakes.tally.borrow().rate();

    let mut seconds = [Vec::new(), Vec::new()];
    for number in 0..2 * SUBMISSIONS {
        let is_new = number % 2 == 1;
        let client = if is_new { connect()? } else { api.clone() };
        let request = backup_request(&format!("file://{}/{number}", text(directory)));
        let started = env.clock.monotonic();
        let job = client.submit_backup(request).await?.job;
        seconds[usize::from(is_new)].push((env.clock.monotonic() - started).as_secs_f64());
        let cancel = v1::ControlJobRequest {
            job,
            verb: "cancel".to_owned(),
            ..v1::ControlJobRequest::default()
        };
        api.control_job(cancel).await?;
    }
    let [open, new] = seconds.map(median);
    Ok([checkpoints, open, new])
}

async fn start_coordinator(
    directory: &Path,
    key_file: &str,
) -> Result<(ThreadNode, String), Fault> {
    let role = CoordinatorRole {
        node: 1,
        listen: "127.0.0.1:0".to_owned(),
        advertise: None,
        data_dir: text(&directory.join("coordinator")),
        key_file: key_file.to_owned(),
        security: Security::default(),
        stores: holdfast_collection::StoreOptions::default(),
        confines_paths: false,
        audit_sink: None,
        alone: true,
        for_good: false,
    };
    let start: Start = Box::new(move |mut env: Env| {
        Box::pin(async move {
            env.net = Arc::new(Trusting(env.net));
            let coordinator = roles::start_coordinator(&env, role).await?;
            while !coordinator.is_leading() {
                tokio::time::sleep(LOOK_AGAIN).await;
            }
            Ok((coordinator.address.clone(), Box::new(coordinator) as _))
        })
    });
    ThreadNode::start("coordinator", start).await
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// A network or listener whose peers all count as processes of the cluster.
#[derive(Debug)]
struct Trusting<T>(T);

#[async_trait]
impl Net for Trusting<Arc<dyn Net>> {
    async fn connect(&self, address: &str) -> io::Result<Connection> {
        self.0.connect(address).await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Trusting(self.0.listen(address).await?)))
    }
}

#[async_trait]
impl Listener for Trusting<Box<dyn Listener>> {
    fn local_address(&self) -> String {
        self.0.local_address()
    }

    async fn accept(&mut self) -> io::Result<Connection> {
        let connection = self.0.accept().await?;
        connection.identity.set(Identity::Node);
        Ok(connection)
    }
}
