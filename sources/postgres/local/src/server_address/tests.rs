use super::*;
use holdfast_postgres_testing::{Options, Server, local_binaries};
use proptest::prelude::*;
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// No variables.
const NONE: &[(&str, &str)] = &[];

/// Resolves the address of one server as user `ann`, with no service or password files.
fn read(typed: &str, variables: &[(&str, &str)]) -> Result<ServerAddress, Fault> {
    let nowhere = [("HOME", "/nowhere"), ("PGSYSCONFDIR", "/nowhere")];
    let environment = TestEnvironment {
        variables: &[variables, nowhere.as_slice()].concat(),
        user: Some("ann"),
    };
    resolve(typed, None, &environment)?.single()
}

#[test]
fn addresses_are_told_from_names_and_paths() {
    for address in [
        "postgres://postgres@localhost/shop",
        "postgresql:///shop",
        "dbname=shop",
        " host = /run/postgresql dbname=shop",
        "ssl_mode=require",
    ] {
        assert!(is_server_address(address), "{address}");
    }
    for word in [
        "shop",
        "/backups/a=b",
        "./a=b",
        "file:///b",
        "s3://b/x?AUTH=implicit",
        "h:5432",
        "=",
        "",
    ] {
        assert!(!is_server_address(word), "{word}");
    }
}

#[test]
fn no_check_of_psql_is_left_out() {
    let directory = tempfile::tempdir().expect("a directory");
    let home = [("HOME", directory.path().to_str().expect("UTF-8"))];
    let files = directory.path().join(".postgresql");
    std::fs::create_dir(&files).expect("a directory");
    std::fs::write(files.join("root.crt"), "").expect("a file");
    let pinned = format!("{}/root.crt", files.display());
    for (settings, expected) in [
        ("sslmode=require", Some(pinned.as_str())),
        ("sslmode=verify-full", Some(pinned.as_str())),
        ("sslmode=require&sslrootcert=/own", Some("/own")),
        ("sslmode=prefer", None),
    ] {
        let server = read(&format!("postgres://u@h/d?{settings}"), &home).expect(settings);
        let dsn = server.dsn().expect(settings);
        assert_eq!(dsn.root_certificates.as_deref(), expected, "{settings}");
    }

    std::fs::write(files.join("root.crl"), "").expect("a file");
    for (variables, way_out) in [
        (home, "root.crl"),
        ([("PGSSLCRL", "/crl")], "unset PGSSLCRL"),
        ([("PGREQUIREPEER", "postgres")], "unset PGREQUIREPEER"),
    ] {
        let refusal = read("postgres://u@h/d?sslmode=require", &variables).expect_err(way_out);
        assert!(refusal.hint.is_some_and(|hint| hint.contains(way_out)));
    }
}

#[test]
fn another_database_of_the_same_server() {
    for (typed, expected) in [
        ("postgres://u:s3cret@h:5/d", "postgres://u@h:5/my%20db"),
        ("postgres://u@h", "postgres://u@h/my%20db"),
        (
            "postgresql://u@h/?dbname=d&sslmode=require",
            "postgres://u@h/my%20db?sslmode=require",
        ),
        (
            "host=/run/pg dbname=d",
            "postgres://ann@/my%20db?host=/run/pg",
        ),
    ] {
        let server = read(typed, &[]).expect(typed).with_database("my db");
        assert_eq!(server.address, expected);
        assert_eq!(server.database.as_deref(), Some("my db"));
    }
}

#[test]
fn an_address_that_was_typed_in_full_stays_as_it_is() {
    for typed in [
        "postgres://u@h/d",
        "postgresql://u@h:5/d",
        "postgres://u@h",
        "postgres://u@h/",
        "postgres://al%40ice@DB.example:5433/my%20db?sslmode=verify-full&sslrootcert=/ca.pem",
        "postgres://h/d?user=u",
        "postgres://u@/d?host=/run/pg&user=x",
        "postgres://u@%2Frun%2Fpg/x",
        "postgres://u@[::1]:1/x",
        "postgres://u@h?hostaddr=10.0.0.1",
        "postgres://u@h/d?target_session_attrs=read-write&keepalives=1&ssl=true",
    ] {
        // Neither a password nor another server's setting is added to the address.
        let others = [
            ("PGPASSWORD", "s3cret"),
            ("PGHOST", "other"),
            ("PGPORT", "5432"),
        ];
        for variables in [NONE, &others] {
            let server = read(typed, variables).expect(typed);
            let expected = match typed {
                "postgres://u@h?hostaddr=10.0.0.1" => "postgres://u@h/?hostaddr=10.0.0.1",
                "postgres://u@h/" => "postgres://u@h",
                typed => typed,
            };
            assert_eq!(server.address, expected);
            assert_eq!(server.job_key, expected);
            assert_eq!(server.warnings, Vec::<String>::new(), "{typed}");
        }
    }
}

#[test]
fn what_is_not_typed_comes_from_the_environment() {
    for (typed, variables, expected) in [
        ("host=h", NONE, "postgres://ann@h"),
        ("postgres://h", &[], "postgres://ann@h"),
        ("host=h user=''", &[("PGUSER", "eve")], "postgres://ann@h"),
        ("host=h", &[("PGUSER", "eve")], "postgres://eve@h"),
        (
            "postgres://u@h/d",
            &[("PGPORT", "5433")],
            "postgres://u@h:5433/d",
        ),
        (
            "postgres://u@h:1/d",
            &[("PGPORT", "5433")],
            "postgres://u@h:1/d",
        ),
        (
            "postgres://u@h",
            &[("PGDATABASE", "my db")],
            "postgres://u@h/my%20db",
        ),
        (
            "postgres://",
            &[
                ("PGHOST", "h"),
                ("PGPORT", "1"),
                ("PGUSER", "u"),
                ("PGDATABASE", "d"),
            ],
            "postgres://u@h:1/d",
        ),
        (
            "postgres://",
            &[
                ("PGHOST", "/run/pg"),
                ("PGSSLMODE", "require"),
                ("PGAPPNAME", "a b"),
            ],
            "postgres://ann@/?application_name=a%20b&host=/run/pg&sslmode=require",
        ),
        (
            "postgres:///shop?host=/tmp",
            &[("PGHOSTADDR", "")],
            "postgres://ann@/shop?host=/tmp",
        ),
        (
            "host=h",
            &[("PGREQUIRESSL", "1"), ("PGCLIENTENCODING", "LATIN1")],
            "postgres://ann@h/?sslmode=require",
        ),
        (
            "host=h port=' 7 ' client_encoding=auto",
            &[],
            "postgres://ann@h:7",
        ),
        ("hostaddr=::1 user=u", &[], "postgres://u@/?hostaddr=::1"),
    ] {
        let server = read(typed, variables).expect(typed);
        assert_eq!(server.address, expected, "{typed} {variables:?}");
        let dsn = server.dsn().expect("a worker reads it");
        assert!(!dsn.user.is_empty());
    }
}

#[test]
fn who_named_the_database_is_told() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("services");
    std::fs::write(&file, "[shop]\nhost=h\ndbname=shop\npassword=s3cret\n").expect("a file");
    let file = file.to_string_lossy();
    let variables = [("PGDATABASE", "env"), ("PGSERVICEFILE", &*file)];
    let service = SettingOrigin::Service("shop".to_owned());
    for (typed, variables, name, origin) in [
        ("postgres://u@h/d", &variables[..], Some("d"), None),
        ("postgres://u@h/?dbname=d", &variables, Some("d"), None),
        ("host=h dbname=d", &variables, Some("d"), None),
        ("postgres://u@h", &[], None, None),
        ("host=h dbname=''", &variables, None, None),
        // PGDATABASE only selects where to connect.
        (
            "host=h",
            &variables,
            None,
            Some(&SettingOrigin::Variable("PGDATABASE")),
        ),
        ("service=shop", &variables, Some("shop"), Some(&service)),
        ("service=shop dbname=d", &variables, Some("d"), None),
    ] {
        let server = read(typed, variables).expect(typed);
        assert_eq!(server.database.as_deref(), name, "{typed}");
        assert_eq!(server.origin("dbname"), origin, "{typed}");
    }
    let server = read("service=shop", &variables).expect("a service");
    assert_eq!(server.address, "postgres://ann@h/shop");
    assert_eq!(server.job_key, server.address);
    assert_eq!(server.origin("password"), Some(&service));
    let warning = "the server is postgres://ann@h/shop: host from service shop, user by default, dbname from service shop";
    assert_eq!(server.warnings, [warning]);
}

/// The key locates a chain's state. A nightly job must continue the chain even though its
/// environment differs from an interactive user's.
#[test]
fn the_environment_of_a_job_does_not_change_its_key() {
    let variables = [
        ("PGSSLMODE", "require"),
        ("PGAPPNAME", "x"),
        ("PGDATABASE", "d"),
        ("PGPASSWORD", "s3cret"),
        ("PGHOST", "db.example"),
    ];
    for typed in [
        "postgres://u@h",
        "postgres://u@/d?hostaddr=10.0.0.1",
        "postgres://u@h/d?sslmode=prefer",
        "host=h user=u",
    ] {
        let plain = read(typed, &[]).expect(typed);
        let server = read(typed, &variables).expect(typed);
        assert_eq!(server.job_key, plain.job_key);
        assert_ne!(server.address, plain.address);
        let other = read(typed, &[("PGPORT", "5433")]).expect(typed);
        assert_ne!(other.job_key, plain.job_key);
    }
}

#[test]
fn passwords_come_from_who_is_asked_first_and_are_not_shown() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("passwords");
    std::fs::write(
        &file,
        "h:5432:ann:ann:s3cret-file\n*:*:shop:*:s3cret-shop\nh:5432:postgres:bob:s3cret-bob\n",
    )
    .expect("a file");
    set_permissions(&file, Permissions::from_mode(0o600)).expect("chmod");
    let file = file.to_string_lossy();
    let passfile = ("PGPASSFILE", &*file);
    let variable = ("PGPASSWORD", "s3cret-variable");
    let beside = Secret::new("s3cret-beside");
    for (typed, beside, variables, expected) in [
        (
            "host=h password=s3cret-typed",
            Some(&beside),
            &[variable, passfile][..],
            "s3cret-typed",
        ),
        (
            "postgres://ann:s3cret-typed@h",
            Some(&beside),
            &[variable, passfile],
            "s3cret-typed",
        ),
        (
            "host=h",
            Some(&beside),
            &[variable, passfile],
            "s3cret-beside",
        ),
        ("host=h", None, &[variable, passfile], "s3cret-variable"),
        ("host=h", None, &[passfile], "s3cret-file"),
        ("host=h user=bob", None, &[passfile], "s3cret-bob"),
        (
            "host=h password=''",
            None,
            &[variable, passfile],
            "s3cret-file",
        ),
        ("postgres://h/shop", None, &[passfile], "s3cret-shop"),
        ("postgres://h:5433/shop", None, &[passfile], "s3cret-shop"),
        ("postgres://h/other", None, &[passfile], ""),
    ] {
        let environment = TestEnvironment {
            variables,
            user: Some("ann"),
        };
        let servers = resolve(typed, beside, &environment);
        let server = servers.and_then(ServerList::single).expect(typed);
        let found = server.password.as_ref().map_or("", Secret::expose);
        assert_eq!(found, expected, "{typed}");
        let is_typed =
            expected.is_empty() || expected == "s3cret-typed" || expected == "s3cret-beside";
        assert_eq!(server.origin("password").is_none(), is_typed, "{typed}");
        assert!(!format!("{server:?}").contains("s3cret"), "{server:?}");
    }
}

#[test]
fn a_list_is_a_server_each() {
    for (typed, expected, target) in [
        (
            "postgres://u@a:1,b/d?target_session_attrs=standby",
            ["postgres://u@a:1/d", "postgres://u@b/d"],
            Some("standby"),
        ),
        (
            "host=a,b port=7 user=u",
            ["postgres://u@a:7", "postgres://u@b:7"],
            None,
        ),
    ] {
        let list = resolve(typed, None, &TestEnvironment::default()).expect(typed);
        let addresses = list.servers.iter().map(|server| server.address.as_str());
        assert_eq!(addresses.collect::<Vec<_>>(), expected);
        assert_eq!(list.target.as_deref(), target);
        let fault = list.single().expect_err("a list");
        assert!(fault.hint.is_some(), "{fault}");
    }
    for wrong in ["host=a,b port=1,2,3", "host=a hostaddr=::1,::2", "port=1,2"] {
        let fault = read(wrong, &[]).expect_err(wrong);
        assert_eq!(fault.code, ErrorCode::InvalidArgument, "{wrong}");
    }
}

#[test]
fn what_cannot_be_kept_to_is_refused_or_noted() {
    for (typed, variables, why) in [
        ("h:1", NONE, "postgres://"),
        ("", &[("PGHOST", "h")], "is empty"),
        (" \n", &[], "is empty"),
        ("postgres://u@/d", &[], "no host after the @"),
        ("postgres://u:s3cret@:5433/d", &[], "no host after the @"),
        (
            "host=h sslkey='-----BEGIN PRIVATE KEY-----s3cret'",
            &[],
            "a private key",
        ),
        ("host=h sslcrl=/crl", &[], "sslcrl is not supported"),
        (
            "postgres://u@h?sslpassword=s3cret",
            &[],
            "sslpassword is not supported",
        ),
        ("host=h", &[("PGPORT", "s3cret")], "port from PGPORT"),
        (
            "host=h",
            &[("PGSSLMODE", "s3cret")],
            "sslmode from PGSSLMODE",
        ),
        ("service=none", &[], "there is no service \"none\""),
        (
            "host=h",
            &[("PGSERVICE", "none")],
            "there is no service \"none\"",
        ),
        ("postgres://u:s3cret@h/d?databse=x", &[], "databse"),
    ] {
        let fault = read(typed, variables).expect_err(typed);
        assert!(fault.to_string().contains(why), "{typed}: {fault}");
        assert!(!fault.to_string().contains("s3cret"), "{fault}");
    }
    // psql also follows the variable. A user who typed the address before it was set must see where
    // the job connects.
    let server = read("postgres://u@h/d", &[("PGPORT", "5433")]).expect("legal");
    assert_eq!(
        server.warnings,
        ["the server is postgres://u@h:5433/d: port from PGPORT"]
    );
    let nobody = TestEnvironment::default();
    assert!(resolve("host=h", None, &nobody).is_err());
}

#[test]
fn an_error_says_where_the_part_came_from() {
    let explain = |variables: &[(&str, &str)], code: ErrorCode| {
        let server = read("host=h", variables).expect("legal");
        let fault = server.explain(Fault::new(code, "no").hint("look"));
        fault.hint.unwrap_or_default()
    };
    let not_found = explain(&[], ErrorCode::NotFound);
    assert!(
        not_found.starts_with("look; no database was named"),
        "{not_found}"
    );
    let not_found = explain(&[("PGDATABASE", "d")], ErrorCode::NotFound);
    assert_eq!(not_found, "look; the database is from PGDATABASE");
    let refused = explain(&[("PGPASSWORD", "p")], ErrorCode::FailedPrecondition);
    assert_eq!(refused, "look; the password is from PGPASSWORD");
    assert_eq!(explain(&[], ErrorCode::Unavailable), "look");
}

/// Returns a description of the session that psql opens, or its error.
fn session(address: &str, variables: &[(&str, &str)]) -> String {
    const WHO: &str = "SELECT current_user, current_database(), inet_server_addr(), inet_server_port(), \
                       current_setting('application_name'), current_setting('work_mem')";
    let output = Command::new(local_binaries().join("psql"))
        .args(["-X", "-w", "-A", "-t", "-c", WHO, "-d", address])
        .env_clear()
        .envs(variables.iter().copied())
        .output()
        .expect("psql starts");
    let said = [output.stdout, output.stderr].concat();
    String::from_utf8_lossy(&said).trim().to_owned()
}

#[test]
fn every_address_leads_where_psql_comes_with_it() {
    const PASSWORD: &str = "it's a \\ s3cret:";
    let hba = "local all all trust
               host all app 127.0.0.1/32 scram-sha-256
               host all all 127.0.0.1/32 trust";
    let server = Server::start_alike(Options::default().hba(hba));
    let user = ProcessEnvironment.user().expect("this user has a name");
    if user != "postgres" {
        server.psql("postgres", &format!("CREATE ROLE \"{user}\" LOGIN"));
    }
    let role = format!(
        "CREATE ROLE app LOGIN PASSWORD '{}'",
        PASSWORD.replace('\'', "''")
    );
    server.psql("postgres", &role);
    server.psql("postgres", "CREATE DATABASE shop");

    let files = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: String| {
        let path = files.path().join(name);
        std::fs::write(&path, text).expect("a file");
        set_permissions(path, Permissions::from_mode(0o600)).expect("chmod");
    };
    let port = server.port().to_string();
    let socket = server.directory().display().to_string();
    write(
        ".pg_service.conf",
        format!(
            "# ours\r\n[shop]\r\nhost=127.0.0.1\r\n\tport={port} \r\nuser=postgres\r\ndbname=shop\r\n"
        ),
    );
    let escaped = PASSWORD.replace('\\', "\\\\").replace(':', "\\:");
    write(
        ".pgpass",
        format!("127.0.0.1:1:*:app:wrong\n127.0.0.1:{port}:shop:app:{escaped}\n"),
    );
    let home = files.path().to_string_lossy();
    let usual = [("HOME", &*home), ("PGSYSCONFDIR", "/nowhere")];
    let tcp = [("PGHOST", "127.0.0.1"), ("PGPORT", port.as_str())];
    let local = [("PGHOST", socket.as_str()), ("PGPORT", port.as_str())];
    let postgres = ("PGUSER", "postgres");

    let encoded = socket.replace('/', "%2F");
    let cases: Vec<(String, Vec<(&str, &str)>)> = vec![
        (
            format!("host=127.0.0.1 port={port} user=postgres dbname=shop"),
            vec![],
        ),
        (format!("postgres://postgres@127.0.0.1:{port}/shop"), vec![]),
        (
            format!("postgresql://127.0.0.1:{port}/shop?user=postgres"),
            vec![],
        ),
        (
            format!("postgres:///shop?host={socket}&port={port}&user=postgres"),
            vec![],
        ),
        (format!("postgres://postgres@{encoded}:{port}/shop"), vec![]),
        (
            format!("host=nowhere.invalid hostaddr=127.0.0.1 port={port} user=postgres"),
            vec![],
        ),
        (format!("host={socket} port={port} dbname=shop"), vec![]),
        (
            format!("postgres://postgres@127.0.0.1:{port}/shop?options=-c%20work_mem%3D7MB"),
            vec![],
        ),
        (
            format!("host=127.0.0.1 port={port} user=app dbname=shop"),
            vec![],
        ),
        (
            format!(
                "host=127.0.0.1 port={port} user=app password='it\\'s a \\\\ s3cret:' dbname=postgres"
            ),
            vec![],
        ),
        ("postgres://".to_owned(), [&tcp[..], &[postgres]].concat()),
        ("dbname=shop".to_owned(), [&local[..], &[postgres]].concat()),
        (
            "postgres:///shop".to_owned(),
            [&local[..], &[postgres]].concat(),
        ),
        ("postgres://app@/shop".to_owned(), tcp.to_vec()),
        ("service=shop".to_owned(), local.to_vec()),
        ("service=shop dbname=postgres".to_owned(), vec![]),
        (
            "postgres://".to_owned(),
            vec![("PGSERVICE", "shop"), ("PGDATABASE", "postgres")],
        ),
        (
            "service=shop".to_owned(),
            vec![("PGOPTIONS", "-c work_mem=6MB"), ("PGAPPNAME", "a fleet")],
        ),
    ];
    for (typed, variables) in cases {
        let variables = [variables.as_slice(), usual.as_slice()].concat();
        let environment = TestEnvironment {
            variables: &variables,
            user: Some(&user),
        };
        let resolved = resolve(&typed, None, &environment).and_then(ServerList::single);
        let resolved = resolved.expect(&typed);
        let theirs = session(&typed, &variables);
        assert_eq!(theirs.split('|').count(), 6, "{typed}: {theirs}");
        let password = resolved.password.as_ref().map_or("", Secret::expose);
        let ours = session(
            &resolved.address,
            &[("PGPASSWORD", password), ("HOME", "/nowhere")],
        );
        assert_eq!(ours, theirs, "{typed}: {}", resolved.address);
    }
}

proptest! {
    #[test]
    fn no_text_breaks_it(typed in "\\PC{0,40}", host in "\\PC{0,12}", port in "\\PC{0,6}") {
        let variables = [("PGHOST", host.as_str()), ("PGPORT", port.as_str())];
        for typed in [typed.clone(), format!("postgres://{typed}"), format!("dbname={typed}")] {
            if let Ok(server) = read(&typed, &variables) {
                prop_assert!(server.dsn().is_ok(), "{}", server.address);
                prop_assert!(!server.address.contains(char::is_whitespace), "{}", server.address);
            }
        }
    }
}
