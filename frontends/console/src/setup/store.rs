//! The third step: a store, which every worker tests.

use axum::extract::Path;
use holdfast_client::setup::{keep_store, test_store};
use holdfast_types::Fault;
use maud::html;

use crate::components::setup_steps::{link, render_step};
use crate::context::Context;
use crate::reply::Reply;
use crate::ui;

const KINDS: [(&str, &str); 3] = [
    ("s3", "S3, or a service like it"),
    ("directory", "A directory"),
    ("uri", "Google, Azure, or any other URI"),
];

pub(super) async fn show_form(cx: Context, Path(name): Path<String>) -> Reply {
    render(&cx, &name, None)
}

fn render(cx: &Context, source: &str, error: Option<&Fault>) -> Reply {
    let field = |label, help, name, placeholder| {
        ui::field(label, help, ui::input(name, cx.param(name), placeholder))
    };
    let content = html! {
        form.card.pad.stack method="post" action=(link(cx, source, "store", &[])) {
            (cx.csrf())
            (ui::field("Keep the backups in", "", ui::select("store", cx.param("store"), KINDS)))
            div.stack data-store="s3" {
                div.fields { (field("Bucket and path", "The bucket must exist.", "bucket", "acme-backups/shop")) (field("Region", "", "region", "us-east-1")) }
                div.fields {
                    (field("Access key", "Without one, the workers use their own role.", "key", ""))
                    (ui::field("Secret key", "It is stored encrypted, and never shown again.", ui::secret("secret", "")))
                }
                (field("Endpoint", "Only for other services than Amazon's.", "endpoint", "https://s3.example"))
            }
            div data-store="directory" { (field("Directory", "Every worker must see the same files there.", "directory", "/var/backups/holdfast/shop")) }
            div data-store="uri" { (ui::field("URI", "It is stored encrypted, and never shown again.", ui::secret("uri", "gs://bucket/shop?AUTH=implicit"))) }
            div.actions { button.button.primary { "Test the store" } }
        }
    };
    render_step(cx, "Store", error, content)
}

fn read_uri(cx: &Context) -> Result<String, Fault> {
    let escape = |path: &str| {
        path.trim_end_matches('/')
            .split('/')
            .map(ui::segment)
            .collect::<Vec<_>>()
            .join("/")
    };
    match (
        cx.param("store"),
        cx.param("directory"),
        cx.param("bucket").trim_start_matches("s3://"),
    ) {
        ("uri", ..) => Ok(cx.param("uri").to_owned()),
        ("directory", directory, _) if directory.starts_with('/') => {
            Ok(format!("file://{}", escape(directory)))
        }
        ("directory", directory, _) => Err(Fault::invalid(format!(
            "the directory \"{directory}\" must begin with /"
        ))),
        (.., "") => Err(Fault::invalid("the bucket is missing")),
        (.., bucket) => {
            let implicit = if cx.flag("key") || cx.flag("secret") {
                ""
            } else {
                "implicit"
            };
            let parameters = [
                ("AWS_REGION", "region"),
                ("AWS_ENDPOINT", "endpoint"),
                ("AWS_ACCESS_KEY_ID", "key"),
                ("AWS_SECRET_ACCESS_KEY", "secret"),
            ];
            let parameters = parameters.map(|(name, field)| (name, cx.param(field)));
            Ok(ui::href(
                &format!("s3://{}", escape(bucket)),
                &[parameters.as_slice(), &[("AUTH", implicit)]].concat(),
            ))
        }
    }
}

pub(super) async fn test(cx: Context, Path(name): Path<String>) -> Reply {
    let testing = async {
        let uri = read_uri(&cx)?;
        test_store(cx.api.as_ref(), &uri).await?;
        keep_store(cx.api.as_ref(), &name, &uri).await
    };
    match testing.await {
        Ok(into) => Ok(cx.redirect(
            &link(&cx, &name, "schedule", &[("into", &into)]),
            "Every worker can write and read the store.",
        )),
        Err(fault) => render(&cx, &name, Some(&fault)),
    }
}
