//! A source refuses less than the TLS and the login that have worked.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Cluster, Shape, eventually};

fn write_hba(method: &str) -> String {
    format!(
        "local all all trust\nhost all backup 127.0.0.1/32 {method}\nhost all postgres 127.0.0.1/32 trust\n"
    )
}

#[tokio::test]
async fn a_source_refuses_a_weaker_login_until_its_address_allows_it() {
    let own = rcgen::generate_simple_self_signed(["db".to_owned()]).expect("a certificate");
    let options = Options::default()
        .set("ssl", "on")
        .set("log_connections", "on")
        .hba(&write_hba("scram-sha-256"))
        .file("server.crt", own.cert.pem())
        .file("server.key", own.signing_key.serialize_pem());
    let server = Server::start(options);
    server.psql(
        "postgres",
        "CREATE ROLE backup LOGIN SUPERUSER PASSWORD 'secret'",
    );
    let cluster = Cluster::start(Shape {
        coordinators: 1,
        zones: 1,
        workers_per_zone: 1,
        slots: 2,
    })
    .await;
    let api = cluster.client();
    let source = |settings: &str| v1::RegisterSourceRequest {
        name: "shop".to_owned(),
        kind: "postgres".to_owned(),
        members: vec![v1::Member {
            name: "main".to_owned(),
            address: format!("{}{settings}", server.dsn_as("backup", "postgres")),
            password: "secret".to_owned(),
            ..v1::Member::default()
        }],
    };
    let find_error = async |proposed| {
        let request = v1::CheckSourceRequest {
            name: "shop".to_owned(),
            proposed,
            ..v1::CheckSourceRequest::default()
        };
        let mut checked = api.check_source(request).await.expect("a check");
        checked
            .members
            .remove(0)
            .fault
            .map(|fault| format!("{fault:?}"))
    };
    let expect_error = async |words: &str| {
        eventually(words, || async {
            find_error(None).await.filter(|error| error.contains(words))
        })
        .await
    };
    api.register_source(source("")).await.expect("registered");
    assert_eq!(find_error(None).await, None);

    server.put_file("pg_hba.conf", write_hba("password").as_bytes());
    server.psql("postgres", "SELECT pg_reload_conf()");
    expect_error("require_auth=password").await;
    api.update_source(source("?connect_timeout=9"))
        .await
        .expect("updated");
    expect_error("holdfast source update").await;
    assert!(find_error(Some(source(""))).await.is_some());
    assert!(!server.log().contains("method=password"));

    server.psql("postgres", "ALTER SYSTEM SET ssl = off");
    server.psql("postgres", "SELECT pg_reload_conf()");
    expect_error("sslmode=prefer").await;
    api.update_source(source("?sslmode=prefer&require_auth=password"))
        .await
        .expect("updated");
    assert_eq!(find_error(None).await, None);
}
