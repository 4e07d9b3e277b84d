//! The style sheets, scripts and images, which are part of the binary.

use axum::response::{IntoResponse, Response};
use holdfast_types::Hasher;
use http::header;
use std::sync::LazyLock;

const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Each asset with its name and its content type.
const ASSETS: [(&str, &str, &str); 6] = [
    ("console.css", CSS, include_str!("../assets/console.css")),
    ("recovery.css", CSS, include_str!("../assets/recovery.css")),
    ("console.js", SCRIPT, include_str!("../assets/console.js")),
    ("recovery.js", SCRIPT, include_str!("../assets/recovery.js")),
    ("changes.js", SCRIPT, include_str!("../assets/changes.js")),
    (
        "icon.svg",
        "image/svg+xml",
        include_str!("../assets/icon.svg"),
    ),
];

/// A digest of all assets. It is part of their paths, so browsers may keep them for ever.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = Hasher::new();
    for (_, _, content) in ASSETS {
        hasher.update(content.as_bytes());
    }
    format!("{:.12}", hasher.finish().to_string())
});

pub(crate) fn path(name: &str) -> String {
    format!("/assets/{}/{name}", *VERSION)
}

/// Returns the asset at a path, if there is one.
pub(crate) fn serve(path: &str) -> Option<Response> {
    let (version, name) = path.strip_prefix("/assets/")?.split_once('/')?;
    let (_, kind, content) = ASSETS.into_iter().find(|asset| asset.0 == name)?;
    // During an upgrade, the page may come from a coordinator of another release.
    let caching = if version == VERSION.as_str() {
        "public, max-age=31536000, immutable"
    } else {
        "no-store"
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, caching),
    ];
    Some((headers, content).into_response())
}
