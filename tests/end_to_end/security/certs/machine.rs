//! A directory with a cluster key, and the processes and clients that use it.

use holdfast_client::{ClientOptions, ControlApi, GrpcClient, v1};
use holdfast_env::{Env, Net};
use holdfast_node::{ClusterKey, Tls, TlsOptions};
use holdfast_test_ports::free_port;
use holdfast_tests::{Output, Process, eventually, type_line};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

pub(crate) struct Machine(TempDir);

impl Machine {
    /// Makes the directory, with the key in `cluster.key`.
    pub(crate) fn new() -> Self {
        let machine = Self(tempfile::tempdir().expect("a directory"));
        machine.ok("holdfast init --key-file cluster.key");
        machine
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Runs a line of a shell, which must succeed.
    pub(crate) fn ok(&self, line: &str) -> Output {
        let output = type_line(self.0.path(), line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output
    }

    /// Runs a line of a shell, which must fail with this exit code and this text.
    pub(crate) fn fails(&self, line: &str, code: i32, text: &str) {
        let output = type_line(self.0.path(), line);
        assert_eq!(output.code, code, "{line}: {output:?}");
        let has_text = output.stderr.contains(text) || output.stdout.contains(text);
        assert!(has_text, "{line}: {output:?}");
    }

    /// Starts `holdfast`. In its arguments, `./` stands for the directory.
    pub(crate) fn start(&self, name: &str, arguments: &str) -> Process {
        let words = arguments.split_whitespace();
        let words = words.map(|word| word.replace("./", &self.path("")));
        Process::start(name, self.0.path(), words.collect())
    }

    /// Returns the network of a holder of this key file.
    pub(crate) async fn key_net(&self, file: &str) -> Arc<dyn Net> {
        let key = ClusterKey::read(Env::system().disk.as_ref(), &self.path(file));
        net(TlsOptions {
            key: Some(key.expect("a key")),
            ..TlsOptions::default()
        })
        .await
    }

    /// Returns the network of a user with a certificate in this directory.
    pub(crate) async fn user_net(&self, directory: &str, user: &str) -> Arc<dyn Net> {
        net(TlsOptions {
            certs_dir: Some(self.path(directory)),
            user: Some(user.to_owned()),
            ..TlsOptions::default()
        })
        .await
    }

    /// Backs up a source, and waits for the job's success.
    pub(crate) async fn back_up(&self, api: &GrpcClient, source: &str) -> v1::Job {
        let request = v1::SubmitBackupRequest {
            source: source.to_owned(),
            into: format!("file://{}", self.path(&format!("backups/{source}"))),
            layer: Some(v1::submit_backup_request::Layer::Full(true)),
            ..v1::SubmitBackupRequest::default()
        };
        let job = api.submit_backup(request).await.expect("a job").job;
        eventually("the backup succeeds", || async {
            let job = api.get_job(job).await.ok()?;
            assert_ne!(job.state, "failed", "{job:?}");
            (job.state == "succeeded").then_some(job)
        })
        .await
    }
}

/// Returns a free address on the loopback interface.
pub(crate) fn address() -> String {
    format!("127.0.0.1:{}", free_port())
}

pub(crate) async fn net(options: TlsOptions) -> Arc<dyn Net> {
    let tls = Tls::start(&Env::system(), options).await;
    tls.expect("usable files").net()
}

pub(crate) fn client(net: Arc<dyn Net>, address: &str) -> GrpcClient {
    let env = Env {
        net,
        ..Env::system()
    };
    let options = ClientOptions {
        patience: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    GrpcClient::new(env, &[address.to_owned()], options).expect("an address")
}

/// Waits until the process has logged this text.
pub(crate) async fn logs(process: &Process, text: &str) {
    eventually(text, || async {
        process.log().contains(text).then_some(())
    })
    .await;
}

/// Whether the process has a listening TCP socket.
pub(crate) fn listens(process: &Process) -> bool {
    const LISTEN: &str = "0A";
    let directory = format!("/proc/{}", process.pid());
    let files = std::fs::read_dir(format!("{directory}/fd")).expect("it runs");
    let targets = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    let targets: Vec<_> = targets.map(|path| path.display().to_string()).collect();
    let tables =
        ["tcp", "tcp6"].map(|name| std::fs::read_to_string(format!("{directory}/net/{name}")));
    let mut sockets = tables.iter().flatten().flat_map(|table| table.lines());
    sockets.any(|socket| {
        let fields: Vec<&str> = socket.split_whitespace().collect();
        fields[3] == LISTEN && targets.contains(&format!("socket:[{}]", fields[9]))
    })
}
