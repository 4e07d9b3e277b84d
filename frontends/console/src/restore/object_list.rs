//! The list from which the reader chooses an object. Lost objects are at its top.

use holdfast_client::v1;
use maud::{Html, html};
use std::collections::BTreeSet;
use std::time::Duration;

use super::backups::track_key;
use super::objects::{Fate, ObjectEntry, RestorableObject};
use super::tracks::Track;
use crate::context::Context;
use crate::ui::{self, hidden};

/// The rows of the list. A search finds the others.
const MAX_ROWS: usize = 300;
/// The missing objects that the form carries from one request to the next.
const MAX_MISSING: usize = 200;
/// The names that one check of a source takes.
const MAX_CHECKED: usize = 10_000;
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// The objects of the newest backup that the servers no longer have.
///
/// A lost server would delay the list, so the script asks for the check after the list is shown.
/// The form then carries the result, so that the servers are asked only once.
pub(super) struct ServerCheck {
    pub(super) missing: BTreeSet<RestorableObject>,
    /// The track and member that were checked. `None`: the check is still due.
    scope: Option<String>,
}

impl ServerCheck {
    pub(super) async fn of(
        cx: &Context,
        source: &str,
        track: &Track,
        newest: Option<&v1::ShowBackupResponse>,
    ) -> Self {
        let scope = format!("{}/{}", track_key(track), cx.param("member"));
        let layer = newest.and_then(|chain| chain.layers.last());
        let missing = match layer {
            _ if cx.param("checked") == scope => {
                let values = cx.params("missing").into_iter();
                values.filter_map(RestorableObject::parse).collect()
            }
            Some(layer) if cx.flag("check") => ask_servers(cx, source, &layer.tables).await,
            _ => {
                let missing = BTreeSet::new();
                let scope = None;
                return Self { missing, scope };
            }
        };
        let scope = Some(scope);
        Self { missing, scope }
    }
}

async fn ask_servers(
    cx: &Context,
    source: &str,
    tables: &[v1::LayerTable],
) -> BTreeSet<RestorableObject> {
    let member = cx.param("member");
    let mut held: BTreeSet<(&str, RestorableObject)> = BTreeSet::new();
    for table in tables
        .iter()
        .filter(|table| member.is_empty() || table.member == member)
    {
        held.insert((
            &table.member,
            RestorableObject::Database(table.database.clone()),
        ));
        if !table.table.is_empty() {
            let name = format!("{}.{}", table.database, table.table);
            held.insert((&table.member, RestorableObject::Table(name)));
        }
    }
    let mut databases = v1::Target::default();
    let mut tables = v1::Target::default();
    for object in held
        .iter()
        .map(|(_, object)| object)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .take(MAX_CHECKED)
    {
        let target = object.target();
        databases.databases.extend(target.databases);
        tables.tables.extend(target.tables);
    }
    let (databases, tables) =
        tokio::join!(lacking(cx, source, databases), lacking(cx, source, tables));
    let mut missing = BTreeSet::new();
    for (reports, object) in [
        (
            databases,
            RestorableObject::Database as fn(String) -> RestorableObject,
        ),
        (tables, RestorableObject::Table),
    ] {
        for (member, names) in reports {
            // A member also lacks the objects that it never had.
            let was_there =
                |object: &RestorableObject| held.contains(&(member.as_str(), object.clone()));
            missing.extend(names.into_iter().map(object).filter(was_there));
        }
    }
    missing.into_iter().take(MAX_MISSING).collect()
}

/// Returns each member that answers, with the names of the target that it lacks.
pub(super) async fn lacking(
    cx: &Context,
    source: &str,
    target: v1::Target,
) -> Vec<(String, Vec<String>)> {
    // An empty target would ask for another kind of check.
    if target == v1::Target::default() {
        return Vec::new();
    }
    let request = v1::CheckSourceRequest {
        proposed: None,
        schedule: None,
        name: source.to_owned(),
        members: Vec::new(),
        target: Some(target),
    };
    let Ok(Ok(checked)) = tokio::time::timeout(CHECK_TIMEOUT, cx.api.check_source(request)).await
    else {
        return Vec::new();
    };
    let members = checked.members.into_iter();
    let reports = members
        .filter_map(|member| Some((member.name, serde_json::from_str(&member.report).ok()?)));
    reports.collect()
}

/// Takes the place of the list while the backup cannot be read. It keeps the reader's choice.
pub(super) fn unavailable(cx: &Context) -> Html {
    html! {
        div id="objects" {
            (hidden("object", cx.raw_param("object")))
            p.pad.muted { "The list appears when the backup can be read." }
        }
    }
}

/// Lists the entries. `unread` is the number of chains that were not searched.
pub(super) fn list(
    cx: &Context,
    entries: &[ObjectEntry<'_>],
    check: &ServerCheck,
    unread: usize,
) -> Html {
    let chosen = RestorableObject::parse(cx.raw_param("object"));
    // The script searches a complete list by itself.
    let is_partial = entries.len() > MAX_ROWS;
    let search = cx.param("q").to_lowercase();
    let is_match = |entry: &ObjectEntry<'_>| {
        let name = entry.object.name().to_lowercase();
        !is_partial || search.split_whitespace().all(|word| name.contains(word))
    };
    let mut rows: Vec<&ObjectEntry<'_>> = Vec::new();
    for entry in entries {
        if chosen.as_ref() == Some(entry.object) || rows.len() < MAX_ROWS && is_match(entry) {
            rows.push(entry);
        }
    }
    let (present, gone): (Vec<_>, Vec<_>) =
        rows.into_iter().partition(|row| row.fate == Fate::Exists);
    html! {
        div id="objects" data-partial[is_partial] data-unchecked[check.scope.is_none()] {
            @if let Some(scope) = &check.scope { (hidden("checked", scope)) }
            @for object in &check.missing { (hidden("missing", &object.value())) }
            @if cx.flag("older") { (hidden("older", "1")) }
            div.objects id="object-rows" {
                @for (class, title, group) in [("gone", "Dropped or renamed", gone), ("present", "At that time", present)] {
                    @if !group.is_empty() {
                        fieldset class=(class) {
                            legend { (title) }
                            @for entry in group { (row(cx, entry, chosen.as_ref())) }
                        }
                    }
                }
                p.pad.muted.no-match hidden { "No name matches." }
            }
            @if is_partial {
                p.list-note { "Search to see all " (ui::count(entries.len() as u64)) " names." }
            }
            @if unread > 0 {
                p.list-note {
                    "Older chains that were not searched for dropped tables: " (unread) ". "
                    @if !cx.flag("older") { button.link type="button" data-older { "Search them" } }
                }
            }
        }
    }
}

fn row(cx: &Context, entry: &ObjectEntry<'_>, chosen: Option<&RestorableObject>) -> Html {
    let object = entry.object;
    let (kind, (prefix, name)) = match object {
        RestorableObject::Source => ("source", ("", object.name())),
        RestorableObject::Database(name) => ("database", ("", name.as_str())),
        RestorableObject::Table(name) => (
            "table",
            name.split_at(name.rfind('.').map_or(0, |dot| dot + 1)),
        ),
    };
    html! {
        label.object data-name=(object.name()) {
            input type="radio" name="object" value=(object.value()) checked[chosen == Some(object)];
            span.name { span.muted { (prefix) } (name) }
            @if kind != "table" { " " span.tag { (kind) } }
            " "
            span.about {
                @match entry.fate {
                    Fate::Missing => { "gone from the server" }
                    Fate::Dropped { last } => { "dropped after " (cx.time(last)) }
                    Fate::Exists => { (ui::size(entry.bytes)) }
                }
            }
        }
    }
}
