//! Responses: pages, redirects and errors.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use holdfast_types::{ErrorCode, Fault};
use http::{HeaderValue, StatusCode, header};
use maud::Html;

/// The result of a page or an action.
pub(crate) type Reply = Result<Response, PageError>;

/// An error that takes the place of a page. `routes` renders it, because that needs the caller.
#[derive(Debug, Clone)]
pub(crate) struct PageError(pub(crate) Fault);

impl From<Fault> for PageError {
    fn from(fault: Fault) -> Self {
        Self(fault)
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        let mut response = status_of(&self.0).into_response();
        response.extensions_mut().insert(self);
        response
    }
}

pub(crate) fn status_of(fault: &Fault) -> StatusCode {
    match fault.code {
        ErrorCode::InvalidArgument | ErrorCode::NotCovered => StatusCode::BAD_REQUEST,
        ErrorCode::Unauthenticated | ErrorCode::PermissionDenied => StatusCode::FORBIDDEN,
        ErrorCode::NotFound => StatusCode::NOT_FOUND,
        ErrorCode::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::Internal | ErrorCode::Corrupted => StatusCode::INTERNAL_SERVER_ERROR,
        code if code.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    }
}

/// Gives a page that shows an error the status of that error.
pub(crate) fn refused(mut response: Response, fault: &Fault) -> Response {
    *response.status_mut() = status_of(fault);
    response
}

pub(crate) fn html(document: Html) -> Response {
    let mut response = Response::new(Body::from(show_direction_marks(document.into_string())));
    let kind = HeaderValue::from_static("text/html; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// Spells out the characters that turn the direction of text, as the command line does. Attributes
/// keep them, because forms must send names back unchanged.
fn show_direction_marks(page: String) -> String {
    let turns = |letter| matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !page.contains(turns) {
        return page;
    }
    let mut shown = String::with_capacity(page.len());
    let mut is_in_tag = false;
    for letter in page.chars() {
        // These two characters always belong to tags, because they are escaped in users' text.
        is_in_tag = letter == '<' || is_in_tag && letter != '>';
        if turns(letter) && !is_in_tag {
            shown.extend(letter.escape_default())
        } else {
            shown.push(letter)
        }
    }
    shown
}

/// Redirects to a path of the console. Anything else leads to the overview, so that no link or form
/// can send a user to another site.
pub(crate) fn see_other(path: &str) -> Response {
    let location = Some(path).filter(|path| is_local(path));
    let location = location.and_then(|path| HeaderValue::from_str(path).ok());
    let location = location.unwrap_or(HeaderValue::from_static("/"));
    (StatusCode::SEE_OTHER, [(header::LOCATION, location)]).into_response()
}

/// Browsers read `\` as `/`, and skip tabs and line breaks.
pub(crate) fn is_local(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b'\\';
    path.starts_with('/') && !path.starts_with("//") && path.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_never_leaves_the_console() {
        let location = |path| see_other(path).headers()[header::LOCATION].clone();
        assert_eq!(location("/jobs?q=a%20b"), "/jobs?q=a%20b");
        for path in [
            "",
            "jobs",
            "//other.example",
            "/\\other.example",
            "/\t/other.example",
            "https://other.example",
            "/jobs\r\nset-cookie: a=b",
        ] {
            assert_eq!(location(path), "/", "{path:?}");
        }
    }

    #[test]
    fn a_name_cannot_turn_the_text_around_it() {
        let name = "a>\u{202e}b";
        let page = maud::html! { option value=(name) { (name) } };
        assert_eq!(
            show_direction_marks(page.into_string()),
            "<option value=\"a&gt;\u{202e}b\">a&gt;\\u{202e}b</option>"
        );
    }
}
