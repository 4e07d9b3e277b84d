//! The judge's threads. They ask each coordinator, watch the leader, receive the alerts and restore.

use holdfast_client::ControlApi;
use holdfast_tests::holdfast_binary;
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::journal::{Alert, HealthProblem, HealthResult, Journal, LeaderSample};
use super::nodes::Node;
use super::restores::Restorer;
use super::world::World;

const HEALTH_PAUSE: Duration = Duration::from_secs(3);
const LEADER_PAUSE: Duration = Duration::from_secs(1);
const SHORT_PAUSE: Duration = Duration::from_millis(250);

/// The running judge. Dropping it ends its threads.
pub(super) struct Judge {
    is_stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Judge {
    pub(super) fn start(world: &World, seed: u64) -> Self {
        let mut judge = Self {
            is_stopped: Arc::default(),
            threads: Vec::new(),
        };
        for (node, id) in world.nodes.all.iter().zip(1..) {
            let mut command = build_health_command(node, &world.nodes.key_file);
            judge.repeat(world, HEALTH_PAUSE, move |journal| {
                ask_health(journal, id, &mut command);
            });
        }
        judge.watch_leader(world);
        let webhook = Arc::clone(&world.webhook);
        judge.repeat(world, SHORT_PAUSE, move |journal| {
            for message in webhook.accepted() {
                record_message(journal, &message);
            }
        });
        let mut restorer = Restorer::new(world, seed);
        judge.repeat(world, SHORT_PAUSE, move |journal| {
            restorer.restore_if_due(journal);
        });
        judge
    }

    fn watch_leader(&mut self, world: &World) {
        let client = world.client.clone();
        let runtime = world.runtime.handle().clone();
        let mut first_samples = BTreeMap::new();
        self.repeat(world, LEADER_PAUSE, move |journal| {
            if let Ok(status) = runtime.block_on(client.cluster_status())
                && status.leader != 0
            {
                let time = journal.now();
                let since = *first_samples.entry(status.term).or_insert(time);
                journal.lock().leaders.push(LeaderSample { time, since });
                if since == time {
                    journal.print(&format!("coordinator {} leads", status.leader));
                }
            }
        });
    }

    fn repeat(
        &mut self,
        world: &World,
        pause: Duration,
        mut work: impl FnMut(&Journal) + Send + 'static,
    ) {
        let journal = Arc::clone(&world.journal);
        let is_stopped = Arc::clone(&self.is_stopped);
        self.threads.push(std::thread::spawn(move || {
            while !is_stopped.load(Ordering::Relaxed) {
                work(&journal);
                std::thread::park_timeout(pause);
            }
        }));
    }
}

impl Drop for Judge {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.thread().unpark();
            let has_failed = thread.join().is_err();
            assert!(
                !has_failed || std::thread::panicking(),
                "a thread of the judge failed"
            );
        }
    }
}

/// The command runs on the coordinator's machine, so it also reaches one that is cut off.
fn build_health_command(node: &Node, key_file: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(node.namespace.nsenter_option());
    command.arg(holdfast_binary());
    command.args(["health", "--json", "--key-file", key_file]);
    command.args(["--coordinator", &node.address()]);
    command.env("HOLDFAST_PROFILE", "");
    command
}

fn ask_health(journal: &Journal, node: u8, command: &mut Command) {
    let asked = journal.now();
    let output = command.output().expect("nsenter starts");
    let json: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let problems = json["problems"].as_array().into_iter().flatten();
    let problems = problems.map(|problem| HealthProblem {
        id: read_text(problem, "id"),
        text: read_text(problem, "what"),
        remedy: read_text(problem, "remedy"),
    });
    let answer = HealthResult {
        node,
        time: asked..journal.now(),
        is_green: output.status.success() || json["healthy"] == true,
        problems: problems.collect(),
    };
    let mut records = journal.lock();
    let last = records.answers.iter().rfind(|last| last.node == node);
    if last.is_none_or(|last| describe_kind(last) != describe_kind(&answer)) {
        let texts: Vec<_> = answer
            .problems
            .iter()
            .map(|problem| &problem.text)
            .collect();
        let status = output.status;
        journal.print(&format!("health of coordinator {node}: {status} {texts:?}"));
    }
    records.answers.push(answer);
}

/// Describes an answer without its numbers, which change all the time.
fn describe_kind(answer: &HealthResult) -> String {
    let letters = answer
        .problems
        .iter()
        .flat_map(|problem| problem.text.chars());
    let letters: String = letters.filter(|letter| letter.is_alphabetic()).collect();
    format!("{} {letters}", answer.is_green)
}

/// Records a webhook's message, unless it is known.
fn record_message(journal: &Journal, message: &Value) {
    let data = &message["data"];
    let id = read_text(data, "id");
    let key = read_text(data, "key");
    let now = journal.now();
    let mut records = journal.lock();
    match records.alerts.iter_mut().find(|alert| alert.id == id) {
        None => {
            let summary = read_text(data, "summary");
            journal.print(&format!("ALERT {key}: {summary}"));
            records.alerts.push(Alert {
                id,
                event: read_text(data, "event"),
                summary,
                time: now..Duration::MAX,
            });
        }
        Some(alert) if alert.is_open() && message["type"] == "notification.resolved" => {
            journal.print(&format!("resolved {key}"));
            alert.time.end = now;
        }
        Some(_) => {}
    }
}

fn read_text(object: &Value, field: &str) -> String {
    let text = object[field].as_str();
    text.unwrap_or_else(|| panic!("no {field} in {object}"))
        .to_owned()
}
