//! `holdfast bench standby --pgbouncer`: times every request of `pgbench` while its database moves.

use holdfast_cli::args::StandbyBenchArgs;
use holdfast_cli::context::Context;
use holdfast_cli::exit::Exit;
use holdfast_cli::output::Table;
use holdfast_types::Fault;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

use super::{Bench, COLLECTION, Program, Server, StandbyBench};
use super::{backup_program, local_error, size_of, wait_until, with_bench};

const CLIENTS: usize = 8;

/// How long the load goes on after the move, so that each client's next request is in the log.
const AFTERWARDS: Duration = Duration::from_secs(5);

/// The views read all accounts. The partitioned accounts have a foreign key.
const VIEWS: [&str; 2] = [
    "CREATE MATERIALIZED VIEW balances AS SELECT bid, sum(abalance) FROM pgbench_accounts GROUP BY 1",
    "CREATE MATERIALIZED VIEW total AS SELECT sum(sum) FROM balances",
];

#[derive(Debug, Serialize)]
struct PooledFigures {
    /// The longest time from a request to its answer, in seconds.
    longest_request: f64,
    /// The clients that got an error. `pgbench` ends a client at its first.
    failed_clients: usize,
    /// The whole command, in seconds.
    command: f64,
}

pub(super) async fn run(
    context: &Context,
    arguments: &StandbyBenchArgs,
    source: Server,
    target: &Server,
    pooler: &Server,
) -> Result<Exit, Fault> {
    let measuring = async |bench: &Bench<'_>| {
        let own = StandbyBench {
            bench,
            target,
            arguments,
        };
        Box::pin(own.measure_pooled(context, pooler)).await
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
    context.output.result(&figures, || {
        let mut table = Table::new(&["what", "value"]);
        table.row([
            "longest request".to_owned(),
            format!("{:.2} s", figures.longest_request),
        ]);
        table.row([
            "clients with an error".to_owned(),
            format!("{} of {CLIENTS}", figures.failed_clients),
        ]);
        table.row([
            "the whole command".to_owned(),
            format!("{:.1} s", figures.command),
        ]);
        table.to_string()
    });
    cleaned.map(|()| Exit::Ok)
}

impl StandbyBench<'_> {
    async fn measure_pooled(
        &self,
        context: &Context,
        pooler: &Server,
    ) -> Result<PooledFigures, Fault> {
        let Bench { server, main, .. } = self.bench;
        context.output.note("writing the rows");
        server.create("main").await?;
        let scale = self.arguments.scale.to_string();
        let options = [
            "-i",
            "-q",
            "--partitions=8",
            "--foreign-keys",
            "-s",
            &scale,
            &server.url(main),
        ];
        Program::new("pgbench").args(options).run().await?;
        server.run_sql(Some(main), &VIEWS.map(String::from)).await?;
        self.write_load(1).run().await?;
        let standby = self.target.scratch("moved");
        let moving = async {
            self.catch_up(&standby).await?;
            context.output.note("a cutover");
            Box::pin(self.time_requests(&standby, pooler)).await
        };
        let keeping = async {
            context.output.note("a standby");
            wait_until(|| size_of(&self.bench.directory.join(COLLECTION).join("log")) > 0).await?;
            tokio::select! {
                figures = moving => figures,
                Err(fault) = self.write_command("add", &standby)?.run() => Err(fault),
            }
        };
        let follower = backup_program(self.bench, main, COLLECTION, &["--recovery-point", "10s"])?;
        follower.beside(keeping).await
    }

    async fn time_requests(&self, standby: &str, pooler: &Server) -> Result<PooledFigures, Fault> {
        let logs = self.bench.directory.join("requests");
        std::fs::create_dir(&logs).map_err(|error| local_error("make a directory", &error))?;
        let load = Program::new("pgbench").args([
            "-n",
            "-l",
            &format!("--log-prefix={}", logs.join("log").display()),
            &format!("--client={CLIENTS}"),
            &format!("--time={}", super::ENDLESS),
            &format!("--rate={}", self.arguments.rate),
            &pooler.url(&self.bench.main),
        ]);
        let old = self.bench.server.address();
        let cutover = self.write_command("cutover", standby)?;
        let cutover = cutover.args([
            "--yes",
            "--accept=backups",
            "--old",
            old,
            "--pgbouncer",
            pooler.address(),
        ]);
        let moving = async {
            let began = self.read_clock();
            cutover.run().await?;
            let ended = self.read_clock();
            tokio::time::sleep(AFTERWARDS).await;
            Ok((began, ended))
        };
        let (began, ended) = load.beside(moving).await?;

        let mut longest = 0;
        let mut survivors = BTreeSet::new();
        let files =
            std::fs::read_dir(&logs).map_err(|error| local_error("list the requests", &error))?;
        for file in files.flatten() {
            let text = std::fs::read_to_string(file.path())
                .map_err(|error| local_error("read the requests", &error))?;
            for request in text.split_inclusive('\n').filter_map(Request::parse) {
                longest = longest.max(request.micros);
                if request.end_second * 1000 > ended {
                    survivors.insert(request.client);
                }
            }
        }
        Ok(PooledFigures {
            longest_request: Duration::from_micros(longest).as_secs_f64(),
            failed_clients: CLIENTS - survivors.len(),
            command: Duration::from_millis(ended - began).as_secs_f64(),
        })
    }
}

/// A line of the log of `pgbench`.
struct Request {
    client: u64,
    micros: u64,
    end_second: u64,
}

impl Request {
    fn parse(line: &str) -> Option<Self> {
        // `pgbench` is killed, so its last line may end within a number.
        let words = line.strip_suffix('\n')?.split(' ');
        let numbers: Vec<u64> = words.filter_map(|word| word.parse().ok()).collect();
        let [client, _, latency, _, end_second, _, behind] = numbers[..] else {
            return None;
        };
        Some(Self {
            client,
            // The latency includes the time for which the client was behind its schedule.
            micros: latency.saturating_sub(behind),
            end_second,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_line_does_not_turn_the_backlog_into_a_request() {
        let time = |line| Request::parse(line).map(|request| request.micros);
        assert_eq!(time("3 9 14002000 0 1798915183 5 14000000\n"), Some(2000));
        assert_eq!(time("3 9 14002000 0 1798915183 5 14"), None);
    }
}
