//! The charts, sizes and defaults that a new user sees first.

use holdfast_client::ControlApi;
use holdfast_tests::eventually;
use holdfast_types::{ByteCount, Timestamp};
use serde_json::json;

use crate::console::browser::{client, jobs, now, play, shop};
use crate::console::continuous::commit;
use crate::console::fixture::{Node, between};

/// Rows that do not compress, and so make the log much larger than the first backup.
const NOISE: &str =
    "INSERT INTO orders (status) SELECT md5(random()::text) FROM generate_series(1, 20000)";

/// Returns the part of a page from a text on.
fn after<'a>(html: &'a str, start: &str) -> &'a str {
    let found = html.split_once(start);
    found.unwrap_or_else(|| panic!("no {start} in {html}")).1
}

/// Returns the left edge of the first bar of a class, in percent of its chart's width.
fn first_bar(html: &str, class: &str) -> f64 {
    let left = between(html, &format!("<rect class=\"{class}\" x=\""), "%");
    left.parse().expect("a number")
}

#[tokio::test]
async fn the_charts_of_a_new_source_have_axes_and_start_at_its_first_backup() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let trends = visitor.read("/sources/bank/trends").await;
    assert!(trends.contains("The charts appear after the first backup"));
    assert!(!visitor.read("/").await.contains("History of bank"));

    node.holdfast(&format!("backup bank INTO {}", node.collection("bank")));
    for path in ["/", "/sources/bank/trends"] {
        let html = visitor.read(path).await;
        let chart = after(&html, "aria-label=\"Stored bytes over time\"");
        let values = between(chart, "<text class=\"value\"", "</g>");
        assert!(
            values.contains(">0<") && values.contains("B</text>"),
            "{values}"
        );
        let times = between(chart, "<svg class=\"axis\"", "</svg>");
        assert!(times.matches("<text").count() >= 4, "{times}");
        let last = chart.rfind("<rect class=\"backups\"").expect("a bar");
        assert!(first_bar(&chart[last..], "backups") > 95.0, "{chart}");
    }
    let overview = visitor.read("/").await;
    let fulls = between(&overview, "aria-label=\"Fulls over time\"", "</svg>");
    assert_eq!(fulls.matches("succeeded").count(), 1, "{fulls}");
}

#[tokio::test]
async fn the_navigation_marks_one_entry_for_all_pages_of_a_source() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    for page in ["", "/servers", "/trends", "/changes"] {
        let html = visitor.get(&format!("/sources/bank{page}")).await.html;
        let navigation = between(&html, "<nav aria-label=\"Main\">", "</nav>");
        assert!(
            navigation.contains("href=\"/restore\" aria-current"),
            "{page}: {navigation}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_log_counts_as_stored_and_its_end_is_the_default_time() {
    let (node, server) = shop("--recovery-point 2s").await;
    let mut visitor = node.visitor("http");
    let before = now(&server);
    commit(&node, &server, NOISE).await;

    // An idle follower adds a few bytes between the two readings.
    eventually("both pages show the backups with the log", || async {
        let sources = client(&node).list_sources().await.ok()?.sources;
        let backups = sources
            .iter()
            .find(|source| source.name == "shop")?
            .stored_bytes;
        let log = jobs(&node, "FOLLOW").await[0].bytes_written;
        let total = format!(">{}<", ByteCount(backups + log));
        let overview = visitor.clone().read("/").await;
        let trends = visitor.clone().read("/sources/shop/trends").await;
        let line = between(&overview, "id=\"source-shop\"", "</tr>");
        (log > backups && line.contains(&total) && trends.contains(&total)).then_some(())
    })
    .await;

    for (at, has_rows) in [("", true), ("last-backup", false)] {
        let page = visitor.post("/sources/shop/contents", &[("at", at)]).await;
        let as_of = between(&page.html, "name=\"as_of\" value=\"", "\"");
        let instant = holdfast_client::parse_instant(&as_of);
        let is_later = instant.is_none_or(|instant| instant.wall > Timestamp::from_micros(before));
        assert_eq!(
            (is_later, as_of == "latest"),
            (has_rows, has_rows),
            "at={at}: {as_of}"
        );
        assert!(page.html.contains(" of log"), "{page:?}");
    }

    // The last day has a few seconds of changes, and the chart shows little more than those.
    let changes = visitor.read("/sources/shop/changes").await;
    assert!(changes.contains(">20,000</text>"), "{changes}");
    let times = between(&changes, "<svg class=\"axis\"", "</svg>");
    let label = between(&times, "y=\"12\">", "<");
    assert_eq!(label.len(), "12:00:00".len(), "{times}");

    play(&node, "oneAxis", &json!({}));
}
