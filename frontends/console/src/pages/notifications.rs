//! Notification channels, and the current notifications.

use axum::extract::Path;
use holdfast_client::{quote_name, v1};
use holdfast_types::{ChannelKind, Fault};
use maud::{Html, html};

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::lookup::no_such_action;
use crate::reply::Reply;
use crate::ui::{self, ActionButton, Tone};

pub(super) async fn list(cx: Context) -> Reply {
    let all = cx.api.list_channels().await?;
    let sources = cx.api.list_sources().await?.sources;
    let subtitle = html! { "Who hears of overdue backups, failures and damage, and of their end." };
    let content = html! {
        (ui::heading("Notifications", subtitle, add(&cx, &sources)))
        (ui::live("notifications", html! {
            (ui::card("Channels", channels(&cx, &all.channels)))
            (ui::card("Current notifications", notifications(&cx, &all.notifications)))
        }))
    };
    Ok(cx.page(NavigationEntry::Notifications, "Notifications", content))
}

pub(super) async fn change(cx: Context, Path(verb): Path<String>) -> Reply {
    let name = cx.param("name");
    let notice = match verb.as_str() {
        "add" => {
            cx.api.put_channel(request(&cx)).await?;
            format!("Channel {name} is added. Test it now.")
        }
        "drop" => {
            cx.api.drop_channel(name).await?;
            format!("Channel {name} is dropped.")
        }
        "test" => {
            let error = cx.api.test_channel(name).await?.error;
            if !error.is_empty() {
                let message = format!("the test of channel {name} failed: {error}");
                let fault = Fault::precondition(message);
                return Err(fault
                    .hint("check the receiver, or add the channel again")
                    .into());
            }
            format!("The receiver of {name} accepted the test message.")
        }
        _ => return Err(no_such_action().into()),
    };
    Ok(cx.redirect("/notifications", &notice))
}

fn request(cx: &Context) -> v1::PutChannelRequest {
    let text = |name| cx.param(name).to_owned();
    let recipients = cx.param("to").split(',').map(str::trim);
    v1::PutChannelRequest {
        name: text("name"),
        kind: text("kind"),
        url: text("url"),
        secret: cx.raw_param("secret").to_owned(),
        mail_from: text("from"),
        mail_to: recipients
            .filter(|recipient| !recipient.is_empty())
            .map(str::to_owned)
            .collect(),
        source: text("source"),
        ..v1::PutChannelRequest::default()
    }
}

fn add(cx: &Context, sources: &[v1::Source]) -> Html {
    let kinds = ChannelKind::ALL.into_iter().chain([ChannelKind::Heartbeat]);
    let kinds = kinds.map(|kind| (kind.as_str(), kind.as_str()));
    let sources = sources
        .iter()
        .map(|source| (source.name.as_str(), source.name.as_str()));
    let sources = std::iter::once(("", "All sources")).chain(sources);
    let action = ActionButton {
        label: "Add channel",
        title: "Add the channel",
        effect: "The cluster stores the address and the secret encrypted, and never shows them.",
        path: "/notifications/add",
        template: "CREATE NOTIFICATION CHANNEL {name:name} AS {url:text} WITH kind = {kind:text}\
                   [, secret = {secret:secret}][, source = {source:text}]\
                   [, mail_from = {from:text}][, mail_to = {to:text}];",
        fields: html! {
            div.fields {
                (ui::field("Name", "", html! { input name="name" autocomplete="off" required; }))
                (ui::field("Kind", "", ui::select("kind", "", kinds)))
            }
            p.heartbeat.muted {
                "A heartbeat gets no messages. The cluster requests its address once a minute, and only "
                "while the sources are protected. Your monitor raises the alarm when the requests stop."
            }
            (ui::field("Address", "https://…, or for mail smtp://USER@HOST:587", html! {
                input name="url" autocomplete="off" spellcheck="false" required;
            }))
            div.fields {
                div.channel-secret {
                    (ui::field("Secret", "A webhook needs whsec_ and 32 random bytes in base64. Mail takes its password.", html! {
                        input type="password" name="secret" autocomplete="new-password";
                    }))
                }
                (ui::field("Notify of", "", ui::select("source", "", sources)))
            }
            div.fields.mail {
                (ui::field("From", "", html! { input name="from"; }))
                (ui::field("To", "Separate addresses with commas.", html! { input name="to"; }))
            }
        },
        ..ActionButton::default()
    };
    action.render(cx)
}

fn channels(cx: &Context, channels: &[v1::NotificationChannel]) -> Html {
    if channels.is_empty() {
        return ui::empty(
            "No channels",
            html! { "Without one, nobody hears of a failed backup." },
        );
    }
    let rows = html! {
        @for channel in channels {
            tr id={ "channel-" (channel.name) } {
                td.wrap {
                    strong { (channel.name) } " " span.tag { (channel.kind) }
                    small { (channel.destination) }
                }
                td.wide-only {
                    @if channel.source.is_empty() { "All" }
                    @else { (ui::source_link(&channel.source)) }
                }
                td { (delivery(cx, channel)) }
                td.num.wide-only {
                    @if is_heartbeat(channel) { span.muted { "not recorded" } }
                    @else { (cx.relative(&channel.last_delivery)) }
                }
                td { div.actions { (actions(cx, channel)) } }
            }
        }
    };
    let columns = [
        "Channel",
        "Sources|wide-only",
        "Delivery",
        "Last delivery|num wide-only",
        "Actions|unseen",
    ];
    ui::table("Channels", &columns, rows)
}

fn is_heartbeat(channel: &v1::NotificationChannel) -> bool {
    channel.kind == ChannelKind::Heartbeat.as_str()
}

fn delivery(cx: &Context, channel: &v1::NotificationChannel) -> Html {
    html! {
        @if !channel.failing_since.is_empty() {
            (ui::status(Tone::Bad, "Failing"))
            small { "since " (cx.time(&channel.failing_since)) ": " (channel.last_error) }
        } @else if is_heartbeat(channel) {
            (ui::status(Tone::Neutral, "Each minute, while protected"))
        } @else if channel.last_delivery.is_empty() {
            (ui::status(Tone::Neutral, "None yet"))
        } @else {
            (ui::status(Tone::Ok, "Delivered"))
        }
        @if channel.pending > 0 { small { (channel.pending) " waiting" } }
        @if channel.discarded > 0 { small { (ui::count(channel.discarded)) " discarded" } }
    }
}

fn actions(cx: &Context, channel: &v1::NotificationChannel) -> Html {
    let name = channel.name.as_str();
    let action = |verb: &str, effect| {
        let action = ActionButton {
            label: &ui::sentence(verb),
            title: &format!("{} the channel", ui::sentence(verb)),
            effect,
            path: &ui::href(&format!("/notifications/{verb}"), &[("name", name)]),
            sql: &format!(
                "{} NOTIFICATION CHANNEL {};",
                verb.to_uppercase(),
                quote_name(name)
            ),
            is_destructive: verb == "drop",
            ..ActionButton::default()
        };
        action.render(cx)
    };
    html! {
        @if is_heartbeat(channel) {
            (action("test", "The cluster requests the address once, and waits for the monitor."))
            (action("drop", "The requests stop, so the monitor raises its alarm."))
        } @else {
            (action("test", "The cluster sends a test message, and waits for the receiver."))
            (action("drop", "It gets no further messages, not even those that are waiting."))
        }
    }
}

fn notifications(cx: &Context, notifications: &[v1::Notification]) -> Html {
    if notifications.is_empty() {
        return ui::empty(
            "No notifications",
            html! { "None is open or waits for delivery." },
        );
    }
    let rows = html! {
        @for notification in notifications.iter().rev() {
            @let (tone, label) = match notification.level.as_str() {
                _ if !notification.resolved.is_empty() => (Tone::Neutral, "Resolved"),
                "critical" => (Tone::Bad, "Critical"),
                _ => (Tone::Warn, "Warning"),
            };
            tr id={ "notification-" (notification.id) } {
                td.wrap { (ui::message(&notification.summary)) small { (ui::hint(&notification.remedy)) } }
                td { (ui::status(tone, label)) }
                td.wide-only { (ui::text(&notification.pending_channels.join(", "))) }
                td.num.wide-only { (cx.relative(&notification.since)) }
            }
        }
    };
    let columns = [
        "Problem",
        "State",
        "Not yet sent to|wide-only",
        "Since|num wide-only",
    ];
    ui::table("Notifications", &columns, rows)
}
