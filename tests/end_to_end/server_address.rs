//! PostgreSQL server addresses from the environment, service files and password files.

use holdfast_postgres_testing::{Options, Server};
use holdfast_test_ports::free_port;
use holdfast_tests::{Cluster, Shape, TestDirectory, holdfast_binary};
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const PASSWORD: &str = "s3cret: of \\ the fleet";

/// A server on which the role `backup` needs a password, and a home directory whose files contain
/// it.
struct PasswordServer {
    server: Server,
    home: TestDirectory,
}

impl PasswordServer {
    fn new() -> Self {
        let hba = "local all all trust
                   host all backup 127.0.0.1/32 scram-sha-256
                   host all all 127.0.0.1/32 trust";
        let server = Server::start(Options::default().hba(hba));
        let role = format!("CREATE ROLE backup LOGIN SUPERUSER PASSWORD '{PASSWORD}'");
        server.psql("postgres", &role);
        server.psql("postgres", "CREATE DATABASE backup");
        server.psql("postgres", "CREATE DATABASE shop");
        server.psql("shop", "CREATE TABLE t AS SELECT 7 AS a");
        let home = TestDirectory::create();
        let guarded = Self { server, home };
        guarded.write_password(PASSWORD, 0o600);
        let service = format!(
            "\u{feff}# of the fleet\r\n[shop]\r\nhost=127.0.0.1\r\nport={} \r\nuser=backup\r\ndbname=shop\r\n",
            guarded.server.port()
        );
        std::fs::write(guarded.home.path(".pg_service.conf"), service).expect("a file");
        guarded
    }

    fn write_password(&self, password: &str, mode: u32) {
        let password = password.replace('\\', "\\\\").replace(':', "\\:");
        let line = format!("127.0.0.1:{}:*:backup:{password}\r\n", self.server.port());
        std::fs::write(self.home.path(".pgpass"), line).expect("a file");
        set_permissions(self.home.path(".pgpass"), Permissions::from_mode(mode)).expect("chmod");
    }

    /// Runs a command with these variables and none of the test's own PostgreSQL variables. Returns
    /// whether it succeeded, and its output.
    fn run(&self, arguments: &[&str], variables: &[(&str, &str)]) -> (bool, String) {
        let mut command = Command::new(holdfast_binary());
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("PG") {
                command.env_remove(name);
            }
        }
        let output = command
            .args(arguments)
            .env("HOME", self.home.root())
            .envs(variables.iter().copied())
            .output()
            .expect("the binary starts");
        let said = [output.stdout, output.stderr].concat();
        let said = String::from_utf8_lossy(&said).into_owned();
        assert!(!said.contains("s3cret"), "{said}");
        (output.status.success(), said)
    }

    fn backup(&self, source: &str, into: &str, variables: &[(&str, &str)]) -> (bool, String) {
        let into = format!("file://{}", self.home.path(into));
        let state = self.home.path("state");
        let line = ["backup", "--source", source, "INTO", &into];
        self.run(&[&line[..], &["--state-dir", &state]].concat(), variables)
    }
}

#[test]
#[ignore = "long"]
fn servers_are_found_by_variables_services_sockets_and_lists() {
    let guarded = PasswordServer::new();
    let port = guarded.server.port().to_string();
    let variables = [
        ("PGHOST", "127.0.0.1"),
        ("PGPORT", port.as_str()),
        ("PGUSER", "backup"),
    ];
    let (succeeded, said) = guarded.backup("postgres://", "by-environment", &variables);
    assert!(succeeded, "{said}");
    let address = format!("postgres://backup@127.0.0.1:{port}: host from PGHOST");
    assert!(said.contains(&address), "{said}");
    // An unset shell variable expands to an empty address.
    let (succeeded, said) = guarded.backup("", "refused", &variables);
    assert!(!succeeded && said.contains("is empty"), "{said}");

    let (succeeded, said) = guarded.backup("service=shop", "by-service", &[]);
    assert!(succeeded, "{said}");
    assert!(said.contains("host from service shop"), "{said}");

    let socket = guarded.server.directory().display();
    let local = format!("host={socket} port={port} user=postgres");
    let (succeeded, said) = guarded.backup(&local, "by-socket", &[]);
    assert!(succeeded, "{said}");

    let nobody = free_port();
    let servers = format!("127.0.0.1:{nobody},127.0.0.1:{port}");
    let list = format!("postgres://backup@{servers}/shop?target_session_attrs=primary");
    let (succeeded, said) = guarded.backup(&list, "by-list", &[]);
    assert!(succeeded, "{said}");
    let taken = format!("using 127.0.0.1:{port}: 127.0.0.1:{nobody} cannot be reached");
    assert!(said.contains(&taken), "{said}");

    let target = Server::start(Options::default());
    let from = format!("file://{}", guarded.home.path("by-service"));
    let to = format!(
        "host='{}' port={} user=postgres",
        target.directory().display(),
        target.port()
    );
    let (succeeded, said) = guarded.run(&["restore", "FROM", &from, "--to", &to], &[]);
    assert!(succeeded, "{said}");
    assert_eq!(target.psql("shop", "SELECT a FROM t"), "7");

    guarded.write_password("another one", 0o600);
    let (succeeded, said) = guarded.backup("service=shop", "refused", &[]);
    assert!(
        !succeeded && said.contains("the password is from"),
        "{said}"
    );
    guarded.write_password(PASSWORD, 0o644);
    let (succeeded, said) = guarded.backup("service=shop", "refused", &[]);
    assert!(!succeeded, "{said}");
    assert!(said.contains("has group or world access"), "{said}");
    let (succeeded, said) = guarded.backup("host=127.0.0.1 user=nobody", "refused", &variables);
    assert!(!succeeded && said.contains("nobody"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_need_nothing_of_the_machine_where_a_source_was_added() {
    let shape = Shape {
        coordinators: 1,
        zones: 1,
        workers_per_zone: 1,
        slots: 2,
    };
    let cluster = Cluster::start(shape).await;
    let coordinator = cluster.coordinator_addresses().join(",");
    tokio::task::block_in_place(|| {
        let guarded = PasswordServer::new();
        let run = |arguments: &[&str]| {
            let line = [&["--coordinator", coordinator.as_str()][..], arguments].concat();
            let (succeeded, said) = guarded.run(&line, &[]);
            assert!(succeeded, "{said}");
            said
        };
        let member = ["shop", "--member", "m1=service=shop@zone=z0"];
        let said = run(&[&["source", "add"][..], &member].concat());
        assert!(said.contains("the password is from"), "{said}");
        let port = guarded.server.port();
        let address = format!("postgres://backup@127.0.0.1:{port}/shop");
        assert!(said.contains(&address), "{said}");
        run(&["source", "check", "shop"]);

        guarded.write_password("another one", 0o600);
        let said = run(&[&["source", "update"][..], &member].concat());
        assert!(
            said.contains("the cluster keeps the stored password"),
            "{said}"
        );
        run(&["source", "check", "shop"]);
    });
}
