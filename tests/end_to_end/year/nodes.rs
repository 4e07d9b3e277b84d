//! A secure cluster of three machines. Each runs a coordinator and a worker, and has its own clock.

use holdfast_client::{ClientOptions, GrpcClient};
use holdfast_env::Env;
use holdfast_node::{ClusterKey, Tls};
use holdfast_tests::{Output, Process, SmallDisk, holdfast_binary, run};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;

use super::network::Namespace;
use crate::fake_clock::FakeClock;

pub(super) const NODE_COUNT: u8 = 3;

const DISK_BYTES: usize = 640 << 20;

/// How long an operator repeats a command that fails.
const COMMAND_LIMIT: Duration = Duration::from_secs(120);

/// One machine of the cluster.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) process: Process,
    pub(super) namespace: Namespace,
    pub(super) disk: SmallDisk,
    /// The node's files on that disk.
    data: PathBuf,
    clock: FakeClock,
}

impl Node {
    pub(super) fn address(&self) -> String {
        format_address(&self.namespace)
    }

    /// Kills the process, and empties its disk.
    pub(super) fn lose_disk(&mut self) {
        self.process.kill();
        std::fs::remove_dir_all(&self.data).expect("the node's files are removed");
    }

    pub(super) fn set_clock_ahead(&self, offset: Duration) {
        self.clock.set_offset(offset);
    }
}

/// The running cluster.
#[derive(Debug)]
pub(super) struct Nodes {
    /// Index i has the node id i + 1.
    pub(super) all: Vec<Node>,
    pub(super) key_file: String,
    pub(super) directory: TempDir,
    addresses: Vec<String>,
}

impl Nodes {
    /// Starts and initialises the cluster. `tools` is the directory of `pg_dump`.
    pub(super) fn start(tools: &Path) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let key_file = directory.path().join("key").display().to_string();
        run(&["init", "--key-file", &key_file]).assert_ok();
        let namespaces: Vec<_> = (1..=NODE_COUNT).map(Namespace::create).collect();
        let mut nodes = Self {
            all: Vec::new(),
            key_file,
            directory,
            addresses: namespaces.iter().map(format_address).collect(),
        };
        let mut members = Vec::new();
        for (namespace, id) in namespaces.into_iter().zip(1..) {
            let node = nodes.start_node(id, namespace, tools);
            members.push(format!("{id}={}", node.address()));
            nodes.all.push(node);
        }
        let init = format!("init --secure --members {}", members.join(","));
        nodes.command(&init).expect("a new cluster");
        nodes
    }

    fn start_node(&self, id: u8, namespace: Namespace, tools: &Path) -> Node {
        let [disk] = SmallDisk::mount_all([DISK_BYTES]).expect("the year runs as root");
        let data = disk.path().join("data");
        let clock = FakeClock::create(self.directory.path().join(format!("clock{id}")));
        let mut arguments = vec![namespace.nsenter_option(), "env".to_owned()];
        let variables = clock.list_variables().into_iter();
        arguments.extend(variables.map(|(name, value)| format!("{name}={value}")));
        arguments.extend([
            holdfast_binary().display().to_string(),
            "start".to_owned(),
            "--secure".to_owned(),
            format!("--node-id={id}"),
            format!("--worker-id=w{id}"),
            format!("--listen={}", format_address(&namespace)),
            format!("--join={}", self.addresses.join(",")),
            format!("--data-dir={}", data.display()),
            format!("--key-file={}", self.key_file),
            format!("--pg-tools={}", tools.display()),
        ]);
        let name = format!("node{id}");
        let nsenter = Path::new("nsenter");
        Node {
            process: Process::start_binary(nsenter, &name, self.directory.path(), arguments),
            namespace,
            disk,
            data,
            clock,
        }
    }

    /// Returns a client of all coordinators, which gives up on each after seconds.
    pub(super) fn connect(&self) -> GrpcClient {
        let env = Env::system();
        let key = ClusterKey::read(env.disk.as_ref(), &self.key_file).expect("the key");
        let net = Tls::of_key(&env, &key).net();
        let options = ClientOptions {
            call_timeout: Duration::from_secs(4),
            patience: Duration::from_secs(10),
            ..ClientOptions::default()
        };
        GrpcClient::new(Env { net, ..env }, &self.addresses, options).expect("addresses")
    }

    /// Repeats `holdfast` with the words of `line` until it succeeds.
    pub(super) fn command(&self, line: &str) -> Result<Output, String> {
        self.command_with(&line.split(' ').collect::<Vec<_>>())
    }

    /// Repeats `holdfast` with these arguments until it succeeds.
    pub(super) fn command_with(&self, arguments: &[&str]) -> Result<Output, String> {
        let addresses = self.addresses.join(",");
        let login = ["--coordinator", &addresses, "--key-file", &self.key_file];
        let deadline = Instant::now() + COMMAND_LIMIT;
        loop {
            let output = run(&[arguments, &login].concat());
            if output.code == 0 {
                return Ok(output);
            }
            // Exit code 2 stands for wrong arguments.
            if output.code == 2 || Instant::now() > deadline {
                return Err(format!("{arguments:?} fails: {output:?}"));
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }
}

fn format_address(namespace: &Namespace) -> String {
    format!("{}:7420", namespace.address)
}
