//! The fields that name one customer, in the forms of an undo and of a restore.

use holdfast_client::v1;
use holdfast_types::customer::read_link_file;
use maud::{Html, html};

use crate::context::Context;
use crate::ui;

/// Returns `None` if the form names no customer.
pub(crate) fn read_customer(cx: &Context) -> Option<v1::Customer> {
    let read_lines = |name| {
        let lines = cx.raw_param(name).lines().map(str::trim);
        lines
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect()
    };
    // The cluster reports a malformed link.
    let links = read_link_file(cx.raw_param("links")).unwrap_or_else(|_| read_lines("links"));
    v1::Customer::of(read_lines("for"), links)
}

pub(crate) fn render_row_field(cx: &Context, is_required: bool) -> Html {
    ui::field(
        "The customer's row",
        "Its table and key",
        html! {
            input type="text" name="for" value=(cx.param("for")) placeholder="organizations=42" spellcheck="false" required[is_required];
        },
    )
}

pub(crate) fn render_links_field(cx: &Context) -> Html {
    let help =
        "One on each line: audits.subject=users adds a link, and comments.author_id= stops one";
    ui::field(
        "Links",
        help,
        html! { textarea name="links" rows="2" spellcheck="false" { (cx.raw_param("links")) } },
    )
}
