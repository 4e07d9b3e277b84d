//! The lists, their details and their actions, without script.

use holdfast_tests::eventually;

use crate::console::fixture::{Node, Visitor, between, distant_cadence};

/// Markup, and quotes of HTML and SQL.
const HOSTILE: &str = "<img src=x>\"'&";

/// Waits until a page contains a text, and returns the page.
pub(crate) async fn shows(visitor: &Visitor, path: &str, text: &str) -> String {
    eventually(text, || async {
        Some(visitor.clone().read(path).await).filter(|html| html.contains(text))
    })
    .await
}

/// Returns the statement in the dialog of an action.
fn statement_of(html: &str, path: &str) -> String {
    let (_, form) = html
        .split_once(&format!("action=\"{path}\""))
        .expect("the action");
    between(form, "<pre><code>", "</code>")
}

#[tokio::test]
async fn a_schedule_is_created_run_inspected_and_dropped() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let into = node.collection("backups");
    let cadence = distant_cadence("1");
    let fields = [
        ("source", "bank"),
        ("label", HOSTILE),
        ("into", &into),
        ("recurring", &cadence),
    ];
    let schedule = visitor.act("/schedules/new", &fields).await;
    assert!(
        visitor
            .read(&schedule)
            .await
            .contains("The schedule is created.")
    );
    assert!(
        !visitor
            .read(&schedule)
            .await
            .contains("The schedule is created.")
    );

    visitor.act(&format!("{schedule}/run"), &[]).await;
    let jobs = shows(&visitor, "/jobs?kind=backup&source=bank", "status ok").await;
    let job = format!("/jobs/{}", between(&jobs, "id=\"job-", "\""));
    for (query, is_listed) in [
        ("q=BANK+succeeded", true),
        ("q=other", false),
        ("state=failed", false),
        ("page=99", true),
    ] {
        let html = visitor.read(&format!("/jobs?{query}")).await;
        assert_eq!(html.contains(&job), is_listed, "{query}");
    }
    assert!(!visitor.read(&job).await.contains("/cancel"));
    assert_eq!(visitor.post(&format!("{job}/pause"), &[]).await.status, 409);

    let link = |html: &str, page: &str| {
        format!("{page}{}", between(html, &format!("href=\"{page}"), "\""))
    };
    let chains = link(&visitor.read("/collections").await, "/collections/chains");
    let layers = link(&visitor.read(&chains).await, "/collections/layers");
    let verify = layers.replace("/layers", "/verify");
    let verification = visitor.act(&verify, &[("request_key", "once")]).await;
    assert_eq!(
        visitor.act(&verify, &[("request_key", "once")]).await,
        verification
    );
    shows(&visitor, &verification, "status ok").await;
    node.sql(&statement_of(
        &visitor.read(&layers).await,
        &verify.replace('&', "&amp;"),
    ));
    let verify_all = chains.replace("/chains", "/verify");
    visitor.act(&verify_all, &[("request_key", "all")]).await;
    let verified = node.sql(&statement_of(&visitor.read(&chains).await, &verify_all));
    assert!(verified.contains("succeeded"), "{verified}");
    assert!(visitor.read("/schedules/new").await.contains("One full"));

    let search = "/schedules?q=%22%3E%3Cimg+src%3Dx%3E&source=%3Cimg+src%3Dx%3E";
    for path in ["/schedules", &schedule, "/collections", "/audit", search] {
        let html = visitor.read(path).await;
        assert!(
            html.contains("&lt;img src=x&gt;") && !html.contains("<img src=x"),
            "{path}: {html}"
        );
    }

    let test = format!("{schedule}/test");
    assert!(!visitor.read(&schedule).await.contains(&test));
    visitor
        .act(&format!("{schedule}/set-test"), &[("test", &cadence)])
        .await;
    visitor.act(&test, &[]).await;
    let html = shows(&visitor, &schedule, "Passed").await;
    assert!(visitor.read("/jobs").await.contains("Restore test on bank"));
    node.sql(&statement_of(&html, &test));
    let removal = [("test", "never"), ("scratch", "bank")];
    visitor.act(&format!("{schedule}/set-test"), &removal).await;
    assert!(visitor.read(&schedule).await.contains("Add a test"));

    // The statement of each dialog leads to the state that offers the next one.
    for verb in ["run", "pause", "resume"] {
        let html = visitor.read(&schedule).await;
        node.sql(&statement_of(&html, &format!("{schedule}/{verb}")));
    }
    visitor.act(&format!("{schedule}/drop"), &[]).await;
    assert_eq!(visitor.get(&schedule).await.status, 404);
}

#[tokio::test]
async fn the_form_and_its_statement_create_the_same_schedule() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let into = node.collection("backups");
    let cadence = distant_cadence("1");
    let fields = [
        ("source", "bank"),
        ("label", HOSTILE),
        ("databases", "bank"),
        ("into", &into),
        ("recurring", "30 2 1 * *"),
        ("full", &cadence),
        ("keep", "400d"),
        ("test", &cadence),
        ("recovery-point", "10s"),
        ("history", "1"),
        ("existing", "1"),
    ];
    let preview = visitor.post("/schedules/preview", &fields).await.html;
    assert!(preview.contains("At 02:30, on day 1"), "{preview}");
    assert_eq!(
        between(&preview, "<tbody>", "</tbody>")
            .matches("<tr>")
            .count(),
        5
    );
    let settings = async |visitor: &mut Visitor| {
        let list = visitor.read("/schedules").await;
        let id = between(&list, "id=\"schedule-", "\"");
        let html = visitor.read(&format!("/schedules/{id}")).await;
        let settings = [
            between(&html, "<h1>", "<div class=\"actions\">"),
            between(&html, "<dt>Runs</dt>", "</dd>"),
            between(&html, "<h2>Settings", "<dt>After a failure"),
            between(&html, "<h2>Restore test", "<dt>Next run"),
            between(&html, "<dt>Options</dt>", "</dd>"),
        ];
        let full = between(
            &between(&html, "<h2>Full backups", "All runs"),
            "action=\"/schedules/",
            "/",
        );
        visitor.act(&format!("/schedules/{full}/drop"), &[]).await;
        settings
    };
    node.sql(&between(&preview, "<pre><code>", "</code>"));
    let by_statement = settings(&mut visitor).await;
    visitor.act("/schedules/new", &fields).await;
    assert_eq!(settings(&mut visitor).await, by_statement);
    assert!(by_statement[2].contains("400d") && by_statement[2].contains("Any instant"));
    assert!(by_statement[4].contains("recovery_point = 10s"));
}

#[tokio::test]
async fn a_refused_form_keeps_its_values_but_not_its_key() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let into = node.collection("backups");
    let base = [
        ("source", "bank"),
        ("into", &into),
        ("encryption", "passphrase"),
    ];
    for (recurring, key, again, message) in [
        ("often", "canary", "canary", "often"),
        ("@yearly", "canary", "canary2", "differ"),
        ("@yearly", "", "", "needs a key"),
    ] {
        let more = [("recurring", recurring), ("key", key), ("key_again", again)];
        let page = visitor.post("/schedules/new", &[base, more].concat()).await;
        assert_eq!(page.status, 400);
        assert!(
            between(&page.html, "callout bad", "</strong>").contains(message),
            "{page:?}"
        );
        assert!(page.html.contains(&into) && !page.html.contains("canary"));
    }
    let more = [
        ("recurring", "@yearly"),
        ("key", "canary"),
        ("key_again", "canary"),
    ];
    let schedule = visitor.act("/schedules/new", &[base, more].concat()).await;
    assert!(visitor.read(&schedule).await.contains("Passphrase"));
}

#[tokio::test]
async fn a_waiting_job_is_paused_resumed_and_cancelled() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    // No worker runs in this locality, so the job cannot finish.
    node.holdfast(&format!(
        "source add far --member far={}@region=far",
        node.member
    ));
    node.sql(&format!(
        "BACKUP OF SOURCE far INTO '{}' WITH detached",
        node.collection("far")
    ));
    let job = format!(
        "/jobs/{}",
        between(&visitor.read("/jobs").await, "id=\"job-", "\"")
    );
    shows(&visitor, &job, "region=far").await;
    for (verb, state) in [
        ("pause", "paused"),
        ("resume", "running"),
        ("cancel", "cancel"),
    ] {
        let action = format!("{job}/{verb}");
        let html = shows(&visitor, &job, &action).await;
        assert!(statement_of(&html, &action).starts_with(&verb.to_uppercase()));
        assert_eq!(visitor.act(&action, &[]).await, job);
        eventually(state, || async {
            let html = visitor.clone().read(&job).await;
            let current = between(&html, "data-live>Job ", "<");
            (current.starts_with(state) || current == "reverting").then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn long_lists_are_paged_and_times_follow_the_reader() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let tokens = (0..51).map(|number| format!("CREATE TOKEN t{number:02} WITH ROLE viewer;"));
    node.sql(&tokens.collect::<String>());
    let rows = |html: &str| html.matches("<tr id=").count();
    let first = visitor.read("/tokens?kind=program").await;
    assert_eq!(rows(&first), 50);
    let next = between(&first, "rel=\"next\" href=\"", "\"");
    assert_eq!(next, "/tokens?kind=program&page=2");
    assert_eq!(rows(&visitor.read(&next).await), 1);

    for (zone, name) in [("JST-9", "JST-9"), ("..%2F%3Cb%3E", "UTC")] {
        visitor
            .cookies
            .insert("holdfast_zone".to_owned(), zone.to_owned());
        assert_eq!(
            between(&visitor.read("/audit").await, "Times in ", "<"),
            name
        );
    }
    visitor
        .cookies
        .insert("holdfast_zone".to_owned(), "JST-9".to_owned());
    let title = between(&visitor.read("/audit").await, "Z\" title=\"", "\"");
    let (local, utc) = title.split_once('\n').expect("both zones");
    let hour = |time: &str| time[11..13].parse::<u8>().expect("an hour");
    assert_eq!(hour(local), (hour(utc) + 9) % 24);
    assert_eq!(
        visitor
            .act("/zone", &[("utc", "1"), ("next", "/audit")])
            .await,
        "/audit"
    );
    assert!(visitor.read("/audit").await.contains("Times in UTC"));
}
