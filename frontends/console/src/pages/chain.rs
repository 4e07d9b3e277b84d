//! The layers of one chain. An encrypted one is opened with a schedule's keys, or with a typed key.

use holdfast_client::{Verification, quote_text, v1};
use holdfast_types::{Fault, Role};
use maud::{Html, html};

use crate::backup_access::keys;
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::{self, Reply};
use crate::ui::{self, ActionButton, Tone};

/// Returns the keys for a chain if it is encrypted, and whether the reader must type them. An empty
/// `subdir` stands for all chains.
async fn find_keys(
    cx: &Context,
    uri: &str,
    subdir: &str,
) -> Result<(Option<v1::EncryptionKeys>, bool), Fault> {
    let request = v1::ListBackupsRequest {
        collection: uri.to_owned(),
        ..v1::ListBackupsRequest::default()
    };
    if !cx
        .api
        .list_backups(request)
        .await?
        .chains
        .iter()
        .any(|chain| chain.encrypted && (subdir.is_empty() || chain.subdir == subdir))
    {
        return Ok((None, false));
    }
    let mut schedules = cx.api.list_schedules().await?.schedules.into_iter();
    let lender = schedules.find(|schedule| {
        schedule.into == uri && schedule.keys.is_some() && cx.may(Role::Admin, &schedule.source)
    });
    let keys = keys(cx, lender.map_or(0, |schedule| schedule.id));
    let is_typed = keys.as_ref().is_none_or(|keys| keys.schedule == 0);
    Ok((keys, is_typed))
}

fn key_fields() -> Html {
    html! {
        div.fields {
            (ui::field("Passphrase", "", ui::secret("passphrase", "")))
            (ui::field("Or the URI of a KMS key", "", ui::secret("kms", "")))
        }
    }
}

fn ask_for_key(cx: &Context, error: Option<&Fault>) -> Reply {
    let uri = cx.param("uri");
    let subdir = cx.param("subdir");
    let title = format!("Chain {subdir}");
    let content = html! {
        (ui::heading(&title, html! { "This chain is encrypted. The console does not store its key." }, html! {}))
        @if let Some(error) = error { (ui::fault(error)) }
        form.card.pad.stack.form method="post" action=(ui::href("/collections/layers", &[("uri", uri), ("subdir", subdir)])) {
            (cx.csrf()) (key_fields())
            div.actions { button.button.primary { "Open the chain" } }
        }
    };
    let page = cx.page(NavigationEntry::Collections, &title, content);
    Ok(match error {
        Some(error) => reply::refused(page, error),
        None => page,
    })
}

/// Returns the further stores of a collection, if the cluster knows of any.
async fn further_stores(cx: &Context, uri: &str) -> Result<Vec<String>, Fault> {
    let sources = cx.api.list_sources().await?.sources;
    let mut collections = sources.iter().flat_map(|source| &source.collections);
    let further = collections.find_map(|collection| {
        collection
            .stores
            .split_first()
            .filter(|(first, _)| *first == uri)
    });
    Ok(further
        .map(|(_, further)| further.to_vec())
        .unwrap_or_default())
}

pub(super) async fn layers(cx: Context) -> Reply {
    let uri = cx.param("uri");
    let subdir = cx.param("subdir");
    let further = further_stores(&cx, uri).await?;
    let stores = further.iter().fold(quote_text(uri), |list, store| {
        format!("{list}, {}", quote_text(store))
    });
    let stores = if further.is_empty() {
        stores
    } else {
        format!("({stores})")
    };
    let (encryption, is_typed) = find_keys(&cx, uri, subdir).await?;
    // The cluster opens a manual backup that has the keys of its source.
    let may_lack_key = is_typed && encryption.is_none();
    let is_encrypted = encryption.is_some();
    let request = v1::ShowBackupRequest {
        encryption,
        collection: uri.to_owned(),
        subdir: subdir.to_owned(),
        more_collections: further,
        ..v1::ShowBackupRequest::default()
    };
    let chain = match cx.api.show_backup(request).await {
        Err(fault) if may_lack_key && !fault.is_retryable() => return ask_for_key(&cx, None),
        Err(fault) if is_encrypted && !fault.is_retryable() => {
            return ask_for_key(&cx, Some(&fault));
        }
        other => other?,
    };
    let (layers, pager) = ui::paged(&cx, &chain.layers);
    let columns = [
        "Backup",
        "End",
        "Rows|num wide-only",
        "Data|num wide-only",
        "Stored|num",
    ];
    let rows = html! {
        @for layer in layers {
            tr {
                td {
                    (ui::sentence(&layer.backup_type))
                    @if layer.revision_history { " " span.tag { "history" } }
                    small.wide-only { (layer.path) }
                }
                td { (cx.time(&layer.end)) }
                td.num.wide-only { (ui::count(layer.rows)) }
                td.num.wide-only { (ui::size(layer.size_bytes)) }
                td.num { (ui::size(layer.file_bytes)) }
            }
        }
    };
    let of_chain = format!("BACKUP FROM {} IN {stores};", quote_text(&chain.subdir));
    let verify = ActionButton {
        label: "Verify",
        title: "Verify the chain",
        effect: "A job reads every object of the chain, and checks it against its digest.",
        path: &ui::href(
            "/collections/verify",
            &[("uri", uri), ("subdir", &chain.subdir)],
        ),
        sql: &format!("VERIFY {of_chain}"),
        fields: html! { input type="hidden" name="request_key" value=(cx.request_key()); @if is_typed { (key_fields()) } },
        ..ActionButton::default()
    };
    let title = format!("Chain {}", chain.subdir);
    let back = html! { a href=(ui::href("/collections/chains", &[("uri", uri)])) { (ui::collection_name(uri)) } };
    let content = html! {
        (ui::heading(&title, back, verify.render(&cx)))
        @for problem in &chain.problems {
            (ui::report(Tone::Bad, problem, html! {}))
        }
        div.card { (ui::table("Backups", &columns, rows)) }
        (pager)
        (ui::equivalent(&format!("SHOW {of_chain}"), ""))
    };
    Ok(cx.page(NavigationEntry::Collections, &title, content))
}

pub(super) async fn verify(cx: Context) -> Reply {
    let request = v1::SubmitVerifyRequest {
        request_key: cx.param("request_key").to_owned(),
        from: cx.param("uri").to_owned(),
        more_from: further_stores(&cx, cx.param("uri")).await?,
        subdir: cx.param("subdir").to_owned(),
        encryption: find_keys(&cx, cx.param("uri"), cx.param("subdir")).await?.0,
        ..v1::SubmitVerifyRequest::default()
    };
    let mut verification = Verification::plan(cx.api.as_ref(), request).await?;
    let mut jobs = Vec::new();
    while let Some(submitted) = verification.submit_next(cx.api.as_ref()).await {
        jobs.push(submitted.job);
    }
    verification.finish()?;
    Ok(match jobs.as_slice() {
        [job] => cx.redirect(&format!("/jobs/{job}"), ""),
        _ => cx.redirect("/jobs", ""),
    })
}

/// Renders the button that verifies all chains of a collection.
pub(super) async fn render_verify_all(cx: &Context, uri: &str) -> Result<Html, Fault> {
    let (_, is_typed) = find_keys(cx, uri, "").await?;
    let verify = ActionButton {
        label: "Verify all",
        title: "Verify all chains",
        effect: "For each chain, a job reads every object, and checks it against its digest.",
        path: &ui::href("/collections/verify", &[("uri", uri)]),
        sql: &format!("VERIFY BACKUPS IN {};", quote_text(uri)),
        fields: html! { input type="hidden" name="request_key" value=(cx.request_key()); @if is_typed { (key_fields()) } },
        ..ActionButton::default()
    };
    Ok(verify.render(cx))
}
