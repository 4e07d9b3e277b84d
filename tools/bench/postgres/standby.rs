//! `holdfast bench standby`: keeps a standby under `pgbench`, and compares it with a subscription and with
//! pgBackRest's restore.

mod pooled_cutover;

use holdfast_cli::args::StandbyBenchArgs;
use holdfast_cli::context::Context;
use holdfast_cli::exit::Exit;
use holdfast_cli::one_shot::read_server;
use holdfast_cli::output::Table;
use holdfast_types::{Fault, Millis};
use serde::Serialize;
use std::time::Duration;

use super::export::backup_program;
use super::follow::{percentile, wait_until};
use super::pgbackrest::PgBackRest;
use super::program::Program;
use super::server::Server;
use super::{Bench, local_error, processor, size_of, with_bench};

const POLL: Duration = Duration::from_millis(200);
const PATIENCE: Duration = Duration::from_secs(4 * 3600);
/// The seconds of a load that is stopped.
const ENDLESS: u32 = 1_000_000;
const COLLECTION: &str = "standby";

const TRANSACTIONS: &str = "SELECT count(*) FROM pgbench_history";
/// The time of the last transaction, in milliseconds.
const LAST_WRITE: &str =
    "SELECT (extract(epoch FROM max(mtime)::timestamptz) * 1000)::int8 FROM pgbench_history";

/// All are in seconds.
#[derive(Debug, Default, Serialize)]
struct StandbyFigures {
    lag_p50: f64,
    lag_p99: f64,
    /// The target's CPU for 100,000 transactions.
    standby_cpu: Option<f64>,
    subscription_cpu: Option<f64>,
    promotion: f64,
    pgbackrest_restore: Option<f64>,
    /// From the last write in the old database to the command's end.
    cutover_pause: Option<f64>,
}

struct StandbyBench<'a> {
    bench: &'a Bench<'a>,
    target: &'a Server,
    arguments: &'a StandbyBenchArgs,
}

pub(crate) async fn run(context: &Context, arguments: StandbyBenchArgs) -> Result<Exit, Fault> {
    let source = Server::new(read_server(context, &arguments.server, None).await?);
    let target = Server::new(read_server(context, &arguments.to, None).await?);
    if let Some(pooler) = &arguments.pgbouncer {
        let pooler = Server::new(read_server(context, pooler, None).await?);
        return Box::pin(pooled_cutover::run(
            context, &arguments, source, &target, &pooler,
        ))
        .await;
    }
    let measuring = async |bench: &Bench<'_>| {
        let own = StandbyBench {
            bench,
            target: &target,
            arguments: &arguments,
        };
        Box::pin(own.measure(context)).await
    };
    let figures = with_bench(
        context,
        source,
        arguments.directory.clone(),
        (1, Vec::new()),
        measuring,
    )
    .await;
    let cleaned = target.clean().await;
    let figures = figures?;
    context.output.result(&figures, || figures.describe());
    cleaned.map(|()| Exit::Ok)
}

async fn read_number(server: &Server, database: &str, sql: &str) -> Result<u64, Fault> {
    let answer = server.run_sql(Some(database), &[sql.to_owned()]).await?;
    answer
        .parse()
        .map_err(|error| local_error("read a number from the server", &error))
}

impl StandbyBench<'_> {
    async fn measure(&self, context: &Context) -> Result<StandbyFigures, Fault> {
        let Bench { server, main, .. } = self.bench;
        let note = |text: &str| context.output.note(text);
        let mut figures = StandbyFigures::default();
        note("writing the rows");
        server.create("main").await?;
        let scale = self.arguments.scale.to_string();
        Program::new("pgbench")
            .args(["-i", "-q", "-s", &scale, &server.url(main)])
            .run()
            .await?;
        self.write_load(1).run().await?;
        if let Ok(peer) = PgBackRest::find(
            server,
            self.bench.meter.postmaster.is_some(),
            self.arguments.directory.clone(),
        )
        .await?
        {
            note("pgBackRest");
            peer.full(self.bench).await?;
            figures.pgbackrest_restore = Some(peer.restore(self.bench).await?.seconds);
        }
        if !self.arguments.only_promotion {
            note("a subscription");
            figures.subscription_cpu = self.measure_subscription().await?;
        }
        let follower = backup_program(self.bench, main, COLLECTION, &["--recovery-point", "10s"])?;
        let following = async {
            note("a standby and its promotion");
            wait_until(|| size_of(&self.bench.directory.join(COLLECTION).join("log")) > 0).await?;
            Box::pin(self.measure_standby(&mut figures)).await?;
            if !self.arguments.only_promotion {
                note("a cutover");
                figures.cutover_pause = Some(Box::pin(self.measure_cutover()).await?);
            }
            Ok(figures)
        };
        follower.beside(following).await
    }

    fn write_load(&self, seconds: u32) -> Program {
        let [seconds, rate] = [seconds, self.arguments.rate].map(|number| number.to_string());
        Program::new("pgbench").args([
            "-n",
            "-M",
            "prepared",
            "-c",
            "8",
            "-T",
            &seconds,
            "-R",
            &rate,
            &self.bench.server.url(&self.bench.main),
        ])
    }

    fn write_command(&self, verb: &str, standby: &str) -> Result<Program, Fault> {
        let [from, state] =
            [COLLECTION, standby].map(|name| self.bench.directory.join(name).display().to_string());
        let words = [
            "standby",
            verb,
            &self.bench.main,
            "FROM",
            &from,
            "--to",
            &self.target.url(standby),
            "--state-dir",
            &state,
        ];
        Ok(Program::of_holdfast()?.args(words))
    }

    /// Waits until a query of the target gives a number.
    async fn wait_for(&self, database: &str, sql: &str, expected: u64) -> Result<(), Fault> {
        let waiting = async {
            while read_number(self.target, database, sql).await != Ok(expected) {
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
        };
        tokio::time::timeout(PATIENCE, waiting)
            .await
            .map_err(|error| local_error("wait for the target", &error))
    }

    /// Waits until a database of the target has all transactions, and returns their number.
    async fn catch_up(&self, database: &str) -> Result<u64, Fault> {
        let count = read_number(&self.bench.server, &self.bench.main, TRANSACTIONS).await?;
        self.wait_for(database, TRANSACTIONS, count)
            .await
            .map(|()| count)
    }

    async fn measure_cpu(&self, database: &str) -> Result<Option<f64>, Fault> {
        let postmaster = self.target.postmaster().await?;
        let cpu = || postmaster.and_then(processor::of_server);
        let first = self.catch_up(database).await?;
        self.target
            .run_sql(
                Some(database),
                &["VACUUM ANALYZE", "CHECKPOINT"].map(String::from),
            )
            .await?;
        let before = cpu();
        self.write_load(self.arguments.seconds).run().await?;
        let count = self.catch_up(database).await? - first;
        Ok(cpu()
            .zip(before)
            .map(|(after, before)| (after - before) * 100_000.0 / count as f64))
    }

    async fn measure_subscription(&self) -> Result<Option<f64>, Fault> {
        let Bench { server, main, .. } = self.bench;
        let copy = self.target.create("subscriber").await?;
        Program::new("pgbench")
            .args(["-i", "-I", "tp", &self.target.url(&copy)])
            .run()
            .await?;
        server
            .run_sql(
                Some(main),
                &["CREATE PUBLICATION bench FOR ALL TABLES".to_owned()],
            )
            .await?;
        let subscribe = format!(
            "CREATE SUBSCRIPTION {copy} CONNECTION $url${}$url$ PUBLICATION bench",
            server.url(main)
        );
        self.target.run_sql(Some(&copy), &[subscribe]).await?;
        let measuring = async {
            self.wait_for(
                &copy,
                "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate NOT IN ('s', 'r')",
                0,
            )
            .await?;
            self.measure_cpu(&copy).await
        };
        let measured = measuring.await;
        self.target
            .run_sql(Some(&copy), &[format!("DROP SUBSCRIPTION {copy}")])
            .await?;
        server
            .run_sql(Some(main), &["DROP PUBLICATION bench".to_owned()])
            .await?;
        self.target.drop(&copy).await?;
        measured
    }

    /// The standby's job stops with the load, so that the promotion has a step to take.
    async fn measure_standby(&self, figures: &mut StandbyFigures) -> Result<(), Fault> {
        let standby = self.target.scratch("promoted");
        let keeping = async {
            figures.standby_cpu = self.measure_cpu(&standby).await?;
            self.write_load(ENDLESS)
                .beside(self.sample_lags(&standby))
                .await
        };
        let lags = self.write_command("add", &standby)?.beside(keeping).await?;
        figures.lag_p50 = percentile(&lags, 50);
        figures.lag_p99 = percentile(&lags, 99);
        tokio::time::sleep(Duration::from_secs(10)).await;
        figures.promotion = self
            .bench
            .meter
            .measure(vec![
                self.write_command("promote", &standby)?
                    .args(["--accept", "old-open"]),
            ])
            .await?
            .seconds;
        self.target.drop(&standby).await
    }

    /// Returns the ages of a standby's last transaction, in ascending order.
    async fn sample_lags(&self, standby: &str) -> Result<Vec<Millis>, Fault> {
        let start = self.read_clock();
        let mut lags = Vec::new();
        while self.read_clock() < start + u64::from(self.arguments.seconds) * 1000 {
            let last = read_number(self.target, standby, LAST_WRITE).await?;
            lags.push(Millis(self.read_clock().saturating_sub(last.max(start))));
            tokio::time::sleep(POLL).await;
        }
        lags.sort_unstable();
        Ok(lags)
    }

    /// The cutover ends both the load and the standby's job.
    async fn measure_cutover(&self) -> Result<f64, Fault> {
        let standby = self.target.scratch("moved");
        let moving = async {
            self.catch_up(&standby).await?;
            let cutover = self.write_command("cutover", &standby)?.args([
                "--yes",
                "--accept=backups",
                "--old",
                self.bench.server.address(),
            ]);
            tokio::select! {
                done = cutover.run() => done?,
                Ok(()) = self.write_load(ENDLESS).run() => return Err(Fault::internal("the load ended too early")),
            }
            let end = self.read_clock();
            Ok(
                end.saturating_sub(read_number(self.target, &standby, LAST_WRITE).await?) as f64
                    / 1000.0,
            )
        };
        tokio::select! {
            pause = moving => pause,
            Err(fault) = self.write_command("add", &standby)?.run() => Err(fault),
        }
    }

    fn read_clock(&self) -> u64 {
        self.bench.meter.env.clock.now().as_micros() / 1000
    }
}

impl StandbyFigures {
    fn describe(&self) -> String {
        let mut table = Table::new(&["what", "seconds", "peer", "its seconds", "ratio"]);
        let show = |figure: Option<f64>| {
            figure
                .map(|figure| format!("{figure:.2}"))
                .unwrap_or_default()
        };
        for (what, own, peer, other) in [
            ("lag, p50", Some(self.lag_p50), "", None),
            ("lag, p99", Some(self.lag_p99), "", None),
            (
                "target's CPU for 100,000 transactions",
                self.standby_cpu,
                "a subscription",
                self.subscription_cpu,
            ),
            (
                "promotion",
                Some(self.promotion),
                "pgBackRest's restore",
                self.pgbackrest_restore,
            ),
            ("without writes in a cutover", self.cutover_pause, "", None),
        ] {
            let ratio = own.zip(other).map(|(own, other)| own / other);
            table.row([
                what.to_owned(),
                show(own),
                peer.to_owned(),
                show(other),
                show(ratio),
            ]);
        }
        table.to_string()
    }
}
