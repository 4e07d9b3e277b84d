//! Searching, filtering and paging. The state of a list is its address, so it can be linked to.

use maud::{Html, html};

use super::links::href;
use super::values::{count, sentence};
use crate::context::Context;

/// The rows on one page of a list.
const PAGE_ROWS: usize = 50;

/// A menu that narrows a list.
pub(crate) struct Filter<'a> {
    /// The field of the query.
    pub(crate) name: &'a str,
    /// The text of the option that matches everything: `Any state`.
    pub(crate) any: &'a str,
    pub(crate) values: Vec<&'a str>,
}

impl<'a> Filter<'a> {
    pub(crate) fn new(
        name: &'a str,
        any: &'a str,
        values: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let mut unique = Vec::new();
        for value in values {
            if !value.is_empty() && !unique.contains(&value) {
                unique.push(value);
            }
        }
        Self {
            name,
            any,
            values: unique,
        }
    }
}

/// The search field and the menus above a list. The search text is the field `q`.
pub(crate) fn filters(cx: &Context, label: &str, menus: &[Filter<'_>]) -> Html {
    let is_narrowed = cx.flag("q") || menus.iter().any(|menu| cx.flag(menu.name));
    html! {
        form.filters role="search" method="get" action=(cx.browser.path()) data-instant {
            input type="search" name="q" value=(cx.param("q")) placeholder=(label)
                aria-label=(label) aria-keyshortcuts="/" autocomplete="off";
            @for menu in menus {
                @let current = cx.param(menu.name);
                select name=(menu.name) aria-label=(sentence(menu.name)) {
                    option value="" { (menu.any) }
                    @for value in &menu.values { option selected[*value == current] { (value) } }
                    @if !current.is_empty() && !menu.values.contains(&current) {
                        option selected { (current) }
                    }
                }
            }
            button.button.no-script { "Search" }
            span id="clear-filters" data-live {
                @if is_narrowed { a href=(cx.browser.path()) { "Clear" } }
            }
        }
    }
}

/// Returns whether a row passes the filters. Each `(field, value)` must equal the chosen value, and
/// each word of the search must occur in one of those values or in `texts`.
pub(crate) fn matches(cx: &Context, fields: &[(&str, &str)], texts: &[&str]) -> bool {
    let is_chosen =
        |(name, value): &(&str, &str)| !cx.flag(name) || cx.param(name).eq_ignore_ascii_case(value);
    let values = fields.iter().map(|(_, value)| value).chain(texts);
    let contains = |word: &str| {
        values
            .clone()
            .any(|value| value.to_lowercase().contains(word))
    };
    let search = cx.param("q").to_lowercase();
    fields.iter().all(is_chosen) && search.split_whitespace().all(contains)
}

/// Returns the rows of the requested page, and the links to its neighbours.
pub(crate) fn paged<'a, T>(cx: &Context, rows: &'a [T]) -> (&'a [T], Html) {
    paged_by(cx, rows, PAGE_ROWS)
}

/// Like [`paged`], with another number of rows on a page.
pub(crate) fn paged_by<'a, T>(cx: &Context, rows: &'a [T], page_rows: usize) -> (&'a [T], Html) {
    let pages = rows.len().div_ceil(page_rows).max(1);
    let page = cx
        .param("page")
        .parse::<usize>()
        .unwrap_or(1)
        .clamp(1, pages);
    let start = (page - 1) * page_rows;
    let end = rows.len().min(page * page_rows);
    let link = |page: usize| {
        let page = page.to_string();
        let others = cx.browser.params.pairs().filter(|(key, _)| *key != "page");
        let query: Vec<_> = others.chain([("page", page.as_str())]).collect();
        href(cx.browser.path(), &query)
    };
    let pager = html! {
        @if pages > 1 {
            nav.pager aria-label="Pages" {
                span.muted { (start + 1) "–" (end) " of " (count(rows.len() as u64)) }
                @if page > 1 { a.button rel="prev" href=(link(page - 1)) { "Previous" } }
                @if page < pages { a.button rel="next" href=(link(page + 1)) { "Next" } }
            }
        }
    };
    (&rows[start..end], pager)
}
