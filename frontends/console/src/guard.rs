//! Decides whether a request may reach the console at all, before anybody is logged in.

use holdfast_env::{is_loopback, is_loopback_host};
use holdfast_types::{ErrorCode, Fault};
use http::uri::Authority;
use http::{HeaderMap, header};

fn text(headers: &HeaderMap, name: impl header::AsHeaderName) -> Option<&str> {
    let value = headers.get(name)?;
    Some(value.to_str().unwrap_or_default())
}

/// Checks where a request comes from, and which host it names.
///
/// A web site can point its own name at 127.0.0.1, and then read what this port answers (DNS
/// rebinding). So another name than a loopback one is served only where TLS proves the name and
/// the caller must log in.
pub(crate) fn check_connection(
    headers: &HeaderMap,
    peer: &str,
    is_tls: bool,
    requires_authentication: bool,
) -> Result<(), Fault> {
    let host = text(headers, header::HOST).and_then(|host| host.parse::<Authority>().ok());
    let names_loopback = host.is_some_and(|host| is_loopback_host(host.host()));
    let (message, hint) = match (is_loopback(peer), names_loopback) {
        (true, true) => return Ok(()),
        _ if requires_authentication && is_tls => return Ok(()),
        _ if requires_authentication => (
            "the console needs TLS, except at localhost",
            "open the same address with https://",
        ),
        _ => (
            "this cluster requires no authentication, so its console answers only as localhost",
            "open it as localhost or 127.0.0.1, or start the coordinator without --secure=false",
        ),
    };
    Err(Fault::new(ErrorCode::PermissionDenied, message).hint(hint))
}

/// Returns whether the browser says that another site caused the request. Another port of the same
/// host counts as another site.
pub(crate) fn is_cross_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = text(headers, "sec-fetch-site") {
        return !matches!(site, "same-origin" | "none");
    }
    text(headers, header::ORIGIN).is_some_and(|origin| {
        let host = origin.split_once("://").map(|(_, host)| host);
        host.is_none() || host != text(headers, header::HOST)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, HeaderValue};

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |&(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        };
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn other_machines_and_names_need_tls_and_a_login() {
        let near = "127.0.0.1:1";
        let far = "192.0.2.1:1";
        for (host, peer, is_local) in [
            ("localhost:8080", near, true),
            ("localhost", near, true),
            ("127.0.0.1:8080", near, true),
            ("[::1]:8080", "[::1]:1", true),
            ("localhost:8080", far, false),
            ("backup.example", far, false),
            ("rebound.example:8080", near, false),
            ("localhost.rebound.example", near, false),
            ("127.0.0.1.rebound.example", near, false),
            ("", near, false),
        ] {
            let headers = headers(&[("host", host)]);
            for (is_tls, is_required) in
                [(false, false), (false, true), (true, false), (true, true)]
            {
                let result = check_connection(&headers, peer, is_tls, is_required);
                let expected = is_local || (is_tls && is_required);
                assert_eq!(
                    result.is_ok(),
                    expected,
                    "{host} {peer} {is_tls} {is_required}"
                );
            }
        }
    }

    #[test]
    fn requests_of_other_sites_are_recognised() {
        for (name, value, expected) in [
            ("sec-fetch-site", "same-origin", false),
            ("sec-fetch-site", "none", false),
            ("sec-fetch-site", "same-site", true),
            ("sec-fetch-site", "cross-site", true),
            ("origin", "http://localhost:8080", false),
            ("origin", "http://localhost:8081", true),
            ("origin", "null", true),
            ("accept", "*/*", false),
        ] {
            let headers = headers(&[("host", "localhost:8080"), (name, value)]);
            assert_eq!(is_cross_origin(&headers), expected, "{name}: {value}");
        }
    }
}
