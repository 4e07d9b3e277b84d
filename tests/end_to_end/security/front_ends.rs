//! Logins and roles as people meet them: in the command line, in `psql` and on the metrics port.

use holdfast_client::{ControlApi, v1};
use holdfast_tests::{Process, eventually};

use crate::security::certs::machine::{Machine, address, client, logs};

const PASSWORD: &str = "canary-password-5e1c";
const KEY: &str = "--key-file cluster.key";
const OWN: &str = "--certs-dir certs --ca-key ca.key";

/// One process with every port, and an `mvcc` source `bank`.
struct Node {
    _process: Process,
    machine: Machine,
    listen: String,
    sql: String,
    metrics: String,
    member: String,
}

impl Node {
    async fn start(machine: Machine, options: &str) -> Self {
        let [listen, sql, metrics, member] = [(); 4].map(|()| address());
        let arguments = format!(
            "start --single --data-dir ./data --key-file ./cluster.key --listen {listen} \
             --sql-addr {sql} --metrics-addr {metrics} \
             --mvcc bank=./bank@{member} --audit-log ./audit.log \
             --external-io-allow-dir ./ --secure {options}"
        );
        let process = machine.start("node", &arguments);
        logs(&process, "coordinator listens").await;
        machine.ok("holdfast cert show-ca --key-file cluster.key >ca.crt");
        // As an editor on Windows saves it.
        std::fs::write(machine.path("password"), format!("\u{feff}{PASSWORD}\r\n"))
            .expect("a file");
        Self {
            _process: process,
            machine,
            listen,
            sql,
            metrics,
            member,
        }
    }

    fn line(&self, line: &str) -> String {
        format!("export HOLDFAST_COORDINATOR={}; {line}", self.listen)
    }

    fn ok(&self, line: &str) -> String {
        self.machine.ok(&self.line(line)).stdout.trim().to_owned()
    }

    fn fails(&self, line: &str, code: i32, text: &str) {
        self.machine.fails(&self.line(line), code, text);
    }

    /// Returns the name that the cluster gives the caller of this `whoami` command.
    fn caller(&self, line: &str) -> String {
        let caller = self
            .machine
            .ok(&self.line(&format!("{line} --json")))
            .json();
        caller["name"].as_str().unwrap_or_default().to_owned()
    }

    fn add_user(&self, name: &str, role: Option<&str>) {
        // The start has created that user.
        let verb = if name == "admin" { "password" } else { "add" };
        self.ok(&format!(
            "holdfast {KEY} user {verb} {name} --password-file password"
        ));
        if let Some(role) = role {
            self.ok(&format!("holdfast {KEY} role grant {role} {name}"));
        }
    }

    /// Returns the start of a `psql` command with these connection settings.
    fn psql(&self, settings: &str) -> String {
        let (host, port) = self.sql.split_once(':').expect("a port");
        format!("LC_ALL=C psql -XwAt 'host={host} port={port} dbname=bank {settings}'")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_takes_every_kind_of_credential() {
    let node = Node::start(Machine::new(), "").await;
    node.fails("holdfast job list", 9, "holdfast login");
    node.fails("holdfast sql 'SHOW JOBS' --ca-file ca.crt", 9, "");
    assert_eq!(node.caller(&format!("holdfast whoami {KEY}")), "root");
    assert_eq!(
        node.caller("HOLDFAST_KEY_FILE=cluster.key holdfast whoami"),
        "root"
    );
    node.ok("holdfast init --key-file other.key");
    node.fails("holdfast whoami --key-file other.key", 4, "other.key");
    node.add_user("ann", Some("viewer"));

    let by_password = "HOLDFAST_PASSWORD_FILE=password holdfast --ca-file ca.crt --user";
    assert_eq!(node.caller(&format!("{by_password} ann whoami")), "ann");
    node.fails(&format!("{by_password} bob whoami"), 9, "");
    node.fails(
        &format!("{by_password} ann sql 'DROP SOURCE bank'"),
        9,
        "admin",
    );
    assert!(
        node.ok(&format!("{by_password} ann sql 'SELECT current_user'"))
            .ends_with("ann")
    );
    node.fails("holdfast --user ann whoami", 2, "holdfast login");

    let token = node.ok(&format!(
        "holdfast token add ci --role operator --source bank {KEY}"
    ));
    std::fs::write(node.machine.path("token"), format!("\u{feff}{token}\r\n")).expect("a file");
    let by_token = format!("HOLDFAST_TOKEN={token} HOLDFAST_CA_FILE=ca.crt holdfast");
    assert_eq!(node.caller(&format!("{by_token} whoami")), "token:ci");
    assert_eq!(
        node.caller("holdfast whoami --token-file token --ca-file ca.crt"),
        "token:ci"
    );
    assert_eq!(node.caller(&format!("{by_token} whoami {KEY}")), "root");
    let typed = node
        .machine
        .ok(&node.line(&format!("holdfast whoami --token {token} {KEY}")));
    assert!(typed.stderr.contains("HOLDFAST_TOKEN"), "{typed:?}");
    assert!(typed.stdout.contains("token:ci"), "{typed:?}");
    node.fails("HOLDFAST_TOKEN=ci holdfast whoami", 2, "not a token");
    node.fails(
        &format!("HOLDFAST_TOKEN={token}x holdfast whoami --ca-file ca.crt"),
        9,
        "",
    );
    node.fails(&format!("{by_token} token add --role admin"), 9, "admin");
    let mut shown = node.ok(&format!("holdfast token show ci {KEY}"));
    assert!(shown.contains("operator on source bank"), "{shown}");
    node.ok(&format!("holdfast token remove ci {KEY}"));
    node.fails(&format!("{by_token} whoami"), 9, "");

    let request = v1::CreateTokenRequest {
        name: "brief".to_owned(),
        roles: vec![v1::RoleGrant {
            role: "admin".to_owned(),
            source: String::new(),
        }],
        lifetime_ms: 1,
    };
    let root = client(node.machine.key_net("cluster.key").await, &node.listen);
    let brief = root.create_token(request).await.expect("a token").secret;
    eventually("the token expires", || async {
        root.list_tokens()
            .await
            .ok()?
            .tokens
            .pop()
            .filter(|token| token.expired)
    })
    .await;
    node.fails(
        &format!("HOLDFAST_TOKEN={brief} holdfast whoami --ca-file ca.crt"),
        9,
        "",
    );

    let denied = node.ok(&format!(
        "holdfast audit --by token:ci --result denied {KEY}"
    ));
    assert!(denied.contains("CreateToken"), "{denied}");
    eventually("the audit file has the entry", || async {
        let text = std::fs::read_to_string(node.machine.path("audit.log")).ok()?;
        let mut entries = text
            .lines()
            .flat_map(serde_json::from_str::<serde_json::Value>);
        entries.find(|entry| entry["action"] == "RevokeToken")
    })
    .await;
    shown += &node.ok(&format!(
        "holdfast audit --json {KEY}; holdfast token list --json {KEY}"
    ));
    for secret in [&token, &brief, PASSWORD] {
        assert!(!shown.contains(secret) && !typed.stderr.contains(secret));
        node.ok(&format!(
            "grep -rqF -e {secret} data node.log audit.log; test $? = 1"
        ));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_keeps_a_token_for_its_own_cluster_only() {
    let node = Node::start(Machine::new(), "").await;
    node.add_user("ann", Some("viewer"));
    let profile = ".config/holdfast/profile.json";
    let login = "holdfast login ann --password-file password";
    let authority = node
        .machine
        .ok(&format!("holdfast cert show-ca {KEY} --json"))
        .json();
    let fingerprint = &authority["fingerprint"];
    node.fails(
        &format!("{login} --ca-fingerprint 00ff"),
        4,
        "another fingerprint",
    );
    node.fails(
        "echo wrong | holdfast login ann --password-file - --ca-file ca.crt",
        9,
        "",
    );
    node.ok(&format!("test ! -e {profile}"));
    node.ok(&format!("{login} --ca-fingerprint {fingerprint}"));
    assert_eq!(node.ok(&format!("stat -c %a {profile}")), "600");
    node.ok(&format!("! grep -F {PASSWORD} {profile}"));

    // The profile supplies the coordinators and the authority, also for the next login.
    let unnamed = "unset HOLDFAST_COORDINATOR;";
    assert_eq!(node.caller(&format!("{unnamed} holdfast whoami")), "ann");
    node.ok(&format!(
        "{unnamed} holdfast login --password-file password; holdfast job list"
    ));
    node.fails("holdfast setting set max_jobs 5", 9, "admin");
    let other = Node::start(Machine::new(), "").await;
    // A token that was sent there would get "authentication failed".
    let elsewhere = format!("holdfast whoami --coordinator {}", other.listen);
    node.fails(&elsewhere, 9, "requires authentication");

    node.fails(
        &format!("chmod 644 {profile}; holdfast whoami"),
        2,
        "chmod 600",
    );
    assert_eq!(node.caller(&format!("holdfast whoami {KEY}")), "root");
    node.ok(&format!(
        "chmod 600 {profile}; cp -p {profile} kept; holdfast logout"
    ));
    node.ok(&format!("test ! -e {profile} && holdfast logout"));
    node.fails("HOLDFAST_PROFILE=kept holdfast whoami", 9, "");
    let expire = r#"sed -i 's/"expires": "2.../"expires": "2001/' kept"#;
    node.fails(
        &format!("{expire}; HOLDFAST_PROFILE=kept holdfast whoami"),
        9,
        "holdfast login ann",
    );
    node.fails(
        "echo '{' >kept; HOLDFAST_PROFILE=kept holdfast whoami",
        2,
        "damaged",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn psql_and_prometheus_get_tls_without_set_up() {
    let node = Node::start(Machine::new(), "").await;
    node.add_user("ann", Some("viewer"));
    let token = node.ok(&format!("holdfast token add ci --role viewer {KEY}"));
    let ask = |user: &str, password: &str| {
        let tls = "sslmode=verify-full sslrootcert=ca.crt";
        let psql = node.psql(&format!("{tls} user={user} password={password}"));
        format!("{psql} -c 'SELECT current_user FROM [SHOW CLUSTER]'")
    };
    assert_eq!(
        node.ok(&ask("ann channel_binding=require", PASSWORD)),
        "ann"
    );
    assert_eq!(node.ok(&ask("token", &token)), "token:ci");
    for (user, password) in [
        ("ann", "wrong"),
        ("stranger", PASSWORD),
        ("token", PASSWORD),
    ] {
        node.fails(&ask(user, password), 2, "password authentication failed");
    }

    let scrape = |scheme: &str, token: &str| {
        node.ok(&format!(
            "curl -si --noproxy '*' --cacert ca.crt --oauth2-bearer {token} {scheme}://{}/metrics",
            node.metrics
        ))
    };
    assert!(scrape("https", &token).contains("holdfast_applied_index"));
    assert!(scrape("http", "hft_wrong").starts_with("HTTP/1.1 401"));
    node.ok(&format!(
        "curl -sf --noproxy '*' http://{}/metrics",
        node.metrics
    ));

    // An open session loses its rights with its token.
    let psql = node.psql(&format!("user=token password={token}"));
    let revoke = format!(r#"-c '\! "$HOLDFAST_BIN" token remove ci {KEY}'"#);
    let session = format!("{psql} -v VERBOSITY=sqlstate -c 'SHOW JOBS' {revoke} -c 'SHOW JOBS'");
    node.fails(&session, 1, "28000");
    assert!(scrape("https", &token).starts_with("HTTP/1.1 401"));
    for secret in [&token, PASSWORD] {
        node.ok(&format!(
            "grep -rqF -e {secret} data node.log audit.log; test $? = 1"
        ));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_certificate_names_its_user_on_both_ports() {
    let machine = Machine::new();
    for command in [
        "create-ca",
        "create-node 127.0.0.1",
        "create-client ann",
        "create-client bob",
    ] {
        machine.ok(&format!("holdfast cert {command} {OWN}"));
    }
    let node = Node::start(machine, "--certs-dir ./certs").await;
    node.add_user("ann", Some("viewer"));
    node.add_user("boss", Some("admin"));
    assert_eq!(
        node.caller("holdfast whoami --certs-dir certs --user ann"),
        "ann"
    );
    assert_eq!(node.caller("holdfast whoami --certs-dir certs"), "root");
    node.fails("holdfast job list --certs-dir certs --user bob", 9, "");
    node.fails(
        "holdfast job list --certs-dir certs --user boss",
        2,
        "client.boss.crt",
    );
    let login = "holdfast login ann --password-file password";
    node.fails(&format!("{login} --ca-fingerprint 00"), 2, "--ca-file");
    node.ok(&format!("{login} --certs-dir certs && holdfast job list"));

    let ask = |user: &str, holder: &str| {
        let psql = node.psql(&format!(
            "sslmode=verify-full sslrootcert=certs/ca.crt user={user} \
             sslcert=certs/client.{holder}.crt sslkey=certs/client.{holder}.key"
        ));
        format!("{psql} -c 'SELECT current_user FROM [SHOW CLUSTER]'")
    };
    assert_eq!(node.ok(&ask("ann", "ann")), "ann");
    node.fails(&ask("boss", "ann"), 2, "no password supplied");
    node.fails(&ask("bob", "bob"), 2, "FATAL");

    // A session ends when its certificate's authority is replaced.
    for command in ["create-ca", "create-node 127.0.0.1"] {
        node.ok(&format!(
            "holdfast cert {command} --certs-dir new --ca-key new.key"
        ));
    }
    let script = r"'SELECT 4711;' '\! cp new/* certs/' 'SELECT 1 \watch 0.2'";
    let psql = node.psql("user=ann sslcert=certs/client.ann.crt sslkey=certs/client.ann.key");
    node.fails(
        &format!(r"printf '%s\n' {script} | timeout 60 env {psql}"),
        2,
        "4711",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_statement_is_held_to_the_roles_of_its_session() {
    let node = Node::start(Machine::new(), "").await;
    let member = format!("--member {} {KEY}", node.member);
    node.ok(&format!("holdfast mvcc create-table app.accounts {member}"));
    let collection = format!("file://{}", node.machine.path("c"));
    let roles = ["none", "viewer", "operator", "restorer", "admin"];
    for role in roles {
        node.add_user(role, Some(role).filter(|role| *role != "none"));
    }
    let run = |user: &str, sql: &str| {
        std::fs::write(node.machine.path("script.sql"), sql).expect("a file");
        let psql = node.psql(&format!("user={user} password={PASSWORD}"));
        node.ok(&format!("{psql} -f script.sql"))
    };
    node.ok(&format!(
        "holdfast sql {KEY} \"ALLOW STORE '{collection}'\""
    ));
    let first = |output: String| output.split('|').next().unwrap_or_default().to_owned();
    let job = first(run("operator", &format!("BACKUP INTO '{collection}'")));
    let schedule = first(run(
        "operator",
        &format!(
            "CREATE SCHEDULE FOR BACKUP INTO '{collection}' RECURRING '@yearly' FULL BACKUP ALWAYS \
             WITH SCHEDULE OPTIONS ignore_existing_backups"
        ),
    ));
    let owners = "SELECT user_name FROM [SHOW JOBS]; SELECT owner FROM [SHOW SCHEDULES]";
    assert_eq!(run("viewer", owners), "operator\noperator");

    let lines = include_str!("statements.txt").lines();
    let rules: Vec<(&str, &str)> = (lines.filter(|line| !line.starts_with('#')))
        .map(|line| line.split_once(' ').expect(line))
        .collect();
    let script = rules.iter().map(|(_, sql)| {
        let sql = (sql.replace("1002", &schedule)).replace(" 1001", &format!(" {job}"));
        let sql = sql
            .replace("MEMBER", &node.member)
            .replace("file:///c", &collection);
        format!("{sql};\n\\echo state :SQLSTATE\n")
    });
    let script: String = script.collect();
    let mut wrong = Vec::new();
    for role in roles {
        let output = run(role, &script);
        let states: Vec<&str> = output
            .lines()
            .filter_map(|line| line.strip_prefix("state "))
            .collect();
        assert_eq!(states.len(), rules.len(), "{output}");
        for ((rule, sql), state) in rules.iter().zip(states) {
            let is_right = match *rule {
                "session" | "anyone" => state == "00000",
                "nobody" => state == "0A000",
                "viewer" if role != "none" => state == "00000",
                _ => (state != "42501") == (role == "admin" || rule.contains(role)),
            };
            if !is_right {
                wrong.push(format!("{role}: {rule} {sql}: {state}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    // The deepest expression fits the coordinator's stack, and a longer one is refused.
    let sum = |terms: usize| format!("0{}", " + 1".repeat(terms));
    let deepest = format!("{}{}{}", "abs(".repeat(60), sum(256), ")".repeat(60));
    let script = format!(
        "SELECT {}; EXPLAIN SELECT {deepest}; SELECT {deepest}",
        sum(100_000)
    );
    assert!(run("none", &script).ends_with("\n256"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinators_are_initialised_with_their_key() {
    let machine = Machine::new();
    let listen = address();
    let arguments = format!(
        "start --role coordinator --data-dir ./data --key-file ./cluster.key \
         --listen {listen} --secure"
    );
    let process = machine.start("node", &arguments);
    logs(&process, "coordinator listens").await;
    let holdfast = format!("holdfast --coordinator {listen}");
    let init = format!("{holdfast} init --members 1={listen}");
    machine.fails(&init, 9, "key");
    machine.ok(&format!("{init} {KEY}"));
    machine.fails(&format!("{holdfast} job list"), 9, "");
    machine.ok(&format!("{holdfast} job list {KEY}"));
}
