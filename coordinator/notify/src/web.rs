//! The payloads of webhooks, Slack and Alertmanager, and their delivery over HTTP.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_env::Env;
use holdfast_http::{GuardedConnector, policy_error};
use holdfast_types::{ErrorCode, Fault, Millis, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::time::Duration;

use crate::destination::Destination;
use crate::message::{Message, Status};

/// The interval at which firing alerts must be sent to Alertmanager again.
pub const ALERT_REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// How long Alertmanager keeps an alert that is not sent again. It outlasts a change of leader.
const ALERT_LIFETIME: Millis = Millis(15 * 60_000);
/// How long Alertmanager keeps a test alert. It outlasts the usual wait before a first notification.
const TEST_ALERT_LIFETIME: Millis = Millis(2 * 60_000);

/// The longest pause that a receiver can ask for.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

/// The JSON body of a request, and its extra headers.
pub(crate) struct Payload {
    headers: Vec<(&'static str, String)>,
    body: String,
}

impl From<Value> for Payload {
    fn from(body: Value) -> Self {
        Self {
            headers: Vec::new(),
            body: body.to_string(),
        }
    }
}

/// Builds a signed payload, as specified by Standard Webhooks.
pub(crate) fn webhook(message: &Message, key: &hmac::Key, now: Timestamp) -> Payload {
    let notification = &message.notification;
    let body = json!({
        "type": format!("notification.{}", message.status.as_str()),
        "timestamp": message.resolved().unwrap_or(notification.since).to_string(),
        "data": {
            "cluster": message.cluster.to_string(),
            "id": notification.id.to_string(),
            "key": notification.key,
            "event": notification.event,
            "level": notification.level,
            "source": notification.source,
            "summary": notification.summary,
            "remedy": notification.remedy,
            "since": notification.since.to_string(),
            "resolved": message.resolved().map(|at| at.to_string()),
        },
    });
    let id = message.id();
    let seconds = now.as_millis() / 1000;
    let body = body.to_string();
    let headers = vec![
        ("webhook-signature", signature(key, &id, seconds, &body)),
        ("webhook-timestamp", seconds.to_string()),
        ("webhook-id", id),
    ];
    Payload { headers, body }
}

fn signature(key: &hmac::Key, id: &str, seconds: u64, body: &str) -> String {
    let tag = hmac::sign(key, format!("{id}.{seconds}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(tag))
}

/// Builds a payload for Slack. Users' text is escaped and stays in a code block, so it can neither
/// mention anybody nor disguise a link.
pub(crate) fn slack(message: &Message) -> Payload {
    let details = message
        .details()
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('`', "'");
    json!({ "text": format!("[Holdfast] {}\n```\n{details}\n```", message.title()) }).into()
}

/// Builds a payload for Alertmanager, which identifies an alert by its labels.
pub(crate) fn alerts(messages: &[Message], now: Timestamp) -> Payload {
    let alert = |message: &Message| {
        let notification = &message.notification;
        let lifetime = match message.status {
            Status::Test => TEST_ALERT_LIFETIME,
            Status::Firing | Status::Resolved => ALERT_LIFETIME,
        };
        let mut labels = json!({
            "alertname": alert_name(&notification.event),
            "severity": notification.level,
            "cluster": message.cluster.to_string(),
            "key": notification.key,
        });
        if let Some(source) = &notification.source {
            labels["source"] = json!(source);
        }
        json!({
            "labels": labels,
            "annotations": { "summary": notification.summary, "description": notification.remedy },
            "startsAt": notification.since.to_string(),
            "endsAt": message.resolved().unwrap_or(now.plus(lifetime)).to_string(),
        })
    };
    messages.iter().map(alert).collect::<Value>().into()
}

/// Converts `chain_ended` to `HoldfastChainEnded`.
fn alert_name(event: &str) -> String {
    let mut name = "Holdfast".to_owned();
    for word in event.split('_') {
        let mut letters = word.chars();
        name.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        name.extend(letters);
    }
    name
}

/// The receivers that have asked to be left alone, each with the monotonic time until when and with
/// their response.
#[derive(Default)]
pub(crate) struct Pauses(Mutex<BTreeMap<String, (Duration, Fault)>>);

impl fmt::Debug for Pauses {
    /// Omits the URLs, which are secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pauses")
    }
}

impl Pauses {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (Duration, Fault)>> {
        self.0.lock()
    }

    pub(crate) fn end(&self, to: &Destination) {
        self.lock().remove(to.url.as_str());
    }

    /// Posts a payload. During a pause, it repeats the receiver's last response instead.
    pub(crate) async fn post(
        &self,
        env: &Env,
        to: &Destination,
        payload: Payload,
    ) -> Result<(), Fault> {
        let now = env.clock.monotonic();
        self.lock().retain(|_, (until, _)| now < *until);
        if let Some((_, fault)) = self.lock().get(to.url.as_str()) {
            return Err(fault.clone());
        }
        let response = post(env, to, payload).await?;
        let result = judge(response.status());
        if let (Err(fault), Some(pause)) = (&result, requested_pause(&response)) {
            let until = env.clock.monotonic().saturating_add(pause);
            self.lock()
                .insert(to.url.to_string(), (until, fault.clone()));
        }
        result
    }
}

/// Returns how long a receiver wants no request: as `Retry-After` says, or for ever if it is gone.
fn requested_pause(response: &Response) -> Option<Duration> {
    if response.status() == StatusCode::GONE {
        return Some(Duration::MAX);
    }
    let seconds = response.headers().get("retry-after")?.to_str().ok()?;
    Some(Duration::from_secs(seconds.trim().parse().ok()?).min(MAX_PAUSE))
}

/// Sends a heartbeat. It is a GET, because some monitors take nothing else.
pub(crate) async fn beat(env: &Env, to: &Destination) -> Result<(), Fault> {
    let response = start_request(env, to, Method::GET).await?.send().await;
    judge(response.map_err(request_error)?.status())
}

async fn start_request(
    env: &Env,
    to: &Destination,
    method: Method,
) -> Result<RequestBuilder, Fault> {
    let connector = GuardedConnector::new(env, Some(to.ca_certificates.as_bytes().into()));
    let url = to.url.clone();
    env.blocking(move || connector.request(method, &url)).await
}

/// Posts a payload. The response's body is never read, because it may quote the secret path.
async fn post(env: &Env, to: &Destination, payload: Payload) -> Result<Response, Fault> {
    let mut request = start_request(env, to, Method::POST).await?;
    for (name, value) in payload.headers {
        request = request.header(name, value);
    }
    let request = request.header("content-type", "application/json");
    let response = request.body(payload.body).send().await;
    response.map_err(request_error)
}

/// Turns any status but success into an error.
fn judge(status: StatusCode) -> Result<(), Fault> {
    if status.is_success() {
        return Ok(());
    }
    let is_temporary = status.is_server_error()
        || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status);
    let code = if is_temporary {
        ErrorCode::Unavailable
    } else {
        ErrorCode::FailedPrecondition
    };
    let fault = Fault::new(code, format!("the receiver responded with {status}"));
    Err(if status.is_redirection() {
        fault.hint("redirects are not followed: give the final URL")
    } else if status == StatusCode::GONE {
        fault.hint("nothing more is sent: give another URL, or test the channel")
    } else {
        fault
    })
}

/// Describes a failed request by its root cause, without the URL.
fn request_error(error: reqwest::Error) -> Fault {
    let error = error.without_url();
    policy_error(&error).unwrap_or_else(|| {
        let mut cause: &dyn Error = &error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        let message = format!("the request failed: {cause}");
        Fault::unavailable(message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::destination::signing_key;
    use crate::message::sample;

    fn body(payload: &Payload) -> Value {
        serde_json::from_str(&payload.body).expect("JSON")
    }

    #[test]
    fn the_signature_matches_the_example_of_standard_webhooks() {
        let key = signing_key("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").expect("a key");
        let id = "msg_p5jXN8AQM9LWM0D4loKWxJek";
        let body = r#"{"test": 2432232314}"#;
        assert_eq!(
            signature(&key, id, 1_614_265_330, body),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }

    #[test]
    fn users_text_cannot_mention_link_or_leave_its_block_in_slack() {
        let summary = "<!channel> & <https://e.example|here>\n```@all";
        let payload = body(&slack(&sample(Status::Firing, summary)));
        let text = payload["text"].as_str().expect("a text");
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "[Holdfast] WARNING: chain ended (source shop)");
        let escaped = r"&lt;!channel&gt; &amp; &lt;https://e.example|here&gt;\n'";
        assert!(lines[2].starts_with(escaped), "{text}");
        assert_eq!(text.matches("```").count(), 2);
    }

    #[test]
    fn an_alert_keeps_its_labels_and_ends_when_it_is_resolved() {
        let now = Timestamp::from_millis(600_000);
        let messages = [Status::Firing, Status::Resolved].map(|status| sample(status, "x"));
        let payload = body(&alerts(&messages, now));
        assert_eq!(payload[0]["labels"]["alertname"], "HoldfastChainEnded");
        assert_eq!(payload[0]["labels"], payload[1]["labels"]);
        assert_eq!(payload[0]["endsAt"], "1970-01-01T00:25:00Z");
        assert_eq!(payload[1]["endsAt"], "1970-01-01T00:02:00Z");
    }
}
