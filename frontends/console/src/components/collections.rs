//! Names a collection, and links to its chains.

use holdfast_client::v1;
use holdfast_types::Role;
use maud::{Html, html};

use crate::context::Context;
use crate::ui;

pub(crate) fn may_list(cx: &Context, source: &str) -> bool {
    cx.may(Role::Operator, source) || cx.may(Role::Restorer, source)
}

/// Names a collection, as a link if the caller may look into backups of the source.
pub(crate) fn link(cx: &Context, source: &str, uri: &str) -> Html {
    html! {
    @if !uri.is_empty() && may_list(cx, source) {
        a href=(ui::href("/collections/chains", &[("uri", uri)])) { (ui::collection_name(uri)) } } @else { (ui::collection_name(uri)) } }
}

/// Returns the name that other pages have for the collection at an address, such as that of its connection.
pub(crate) fn name_as_given<'a>(sources: &'a [v1::Source], address: &'a str) -> &'a str {
    let known = sources
        .iter()
        .flat_map(|source| &source.collections)
        .find(|collection| collection.address == address);
    known
        .and_then(|collection| collection.stores.first())
        .map_or(address, String::as_str)
}
