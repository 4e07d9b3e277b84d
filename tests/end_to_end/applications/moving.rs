//! Moves Wagtail to a newer version of PostgreSQL while it serves requests through PgBouncer.

use holdfast_postgres_testing::Pooler;
use holdfast_tests::{Process, clock, run};

use super::standby::start_spare;
use super::{DATABASE, Installation, start_follower, wait_for_whole_state};
use crate::standby::wait_for_time;

/// An editor who logs in to Wagtail's web server again and again, and creates a page each time. Any other answer than
/// the expected one ends the script with an error. It writes the number of pages and its longest request to a file.
const EDITOR: &str = r#"
import os, time, requests
site, pages, longest = "http://127.0.0.1:" + os.environ["WEB_PORT"], 0, 0
def ask(session, path, status, **form):
    global longest
    began = time.time()
    if form:
        form["csrfmiddlewaretoken"] = session.cookies["csrftoken"]
    answer = session.request("POST" if form else "GET", site + path, data=form, allow_redirects=False)
    assert answer.status_code == status, (path, answer.status_code, answer.text[:2000])
    longest = max(longest, time.time() - began) if pages else 0
while not os.path.exists("stop"):
    session = requests.Session()
    ask(session, "/admin/login/", 200)
    ask(session, "/admin/login/", 302, username="editor", password="secret")
    name = f"page-{pages}"
    ask(session, "/admin/pages/add/home/homepage/3/", 302, title=name, slug=name, **{"action-publish": "yes"})
    ask(session, f"/{name}/", 200)
    pages += 1
    open("started", "w").close()
open("result", "w").write(f"{pages} {longest:.2f}")
"#;

#[tokio::test]
#[ignore = "needs an application, which `cargo xtask applications` installs"]
async fn wagtail_serves_every_request_while_its_database_moves() {
    let installation = Installation::prepare();
    if installation.application.name != "django" {
        return;
    }
    let Installation {
        source, directory, ..
    } = &installation;
    installation.migrate();
    installation.run(
        "DJANGO_SUPERUSER_PASSWORD=secret python manage.py createsuperuser --noinput --username editor --email e@example.test",
    );
    let _follower = start_follower(source, directory);
    wait_for_whole_state(source, directory).await;
    let spare = start_spare();
    let [from, to] = [directory.collection(), spare.dsn_as("keeper", DATABASE)];
    let tools = spare.binaries().display().to_string();
    let line = |verb| {
        [
            "standby",
            verb,
            DATABASE,
            "FROM",
            &from,
            "--to",
            &to,
            "--pg-tools",
            &tools,
        ]
    };
    let state = directory.path("keeper");
    let adding = [&line("add")[..], &["--state-dir", &state]].concat();
    let keeper = Process::start(
        "keeper",
        directory.root(),
        adding.into_iter().map(String::from).collect(),
    );
    wait_for_time(&spare, DATABASE, clock(source), &keeper).await;

    let pooler = Pooler::start(
        source,
        &["app", "admin"],
        "pool_mode = transaction\nadmin_users = admin",
    );
    std::fs::write(directory.path("editor.py"), EDITOR).expect("a file");
    let serving = format!(
        r#"echo "DATABASES['default']['DISABLE_SERVER_SIDE_CURSORS'] = True" >> website/settings/local.py
        export WEB_PORT={}
        PGPORT={} python manage.py runserver --noreload $WEB_PORT > web.log 2>&1 &
        trap "kill $!" EXIT
        until python -c "import socket; socket.create_connection(('127.0.0.1', $WEB_PORT))" 2> /dev/null; do kill -0 $!; sleep 1; done
        python editor.py"#,
        holdfast_test_ports::free_port(),
        pooler.port()
    );
    let moved = std::thread::scope(|scope| {
        let editor = scope.spawn(|| installation.run(&serving));
        while !editor.is_finished() && !directory.root().join("started").exists() {
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        let [old, admin] = [
            source.dsn_as("app", DATABASE),
            pooler.dsn_as("admin", "pgbouncer"),
        ];
        let moved = run(&[
            &line("cutover")[..],
            &[
                "--old",
                &old,
                "--pgbouncer",
                &admin,
                "--yes",
                "--accept",
                "types",
                "--accept",
                "backups",
            ],
        ]
        .concat());
        std::thread::sleep(std::time::Duration::from_secs(5));
        std::fs::write(directory.path("stop"), "").expect("a file");
        moved
    });
    moved.assert_ok();
    let result = std::fs::read_to_string(directory.path("result")).expect("the editor's result");
    eprintln!(
        "{}\npages and the longest request in seconds: {result}",
        moved.stderr
    );
    let pages = spare.psql(
        DATABASE,
        "SELECT count(*) FROM wagtailcore_page WHERE slug ~ '^page-' AND live",
    );
    assert_eq!(result.split(' ').next(), Some(pages.as_str()));
}
