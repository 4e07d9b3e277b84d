//! Addresses within the console.

use maud::{Html, html};
use url::form_urlencoded::{Serializer, byte_serialize};

use super::values::nothing;

/// Appends a query to a path. Empty values are left out.
pub(crate) fn href(path: &str, query: &[(&str, &str)]) -> String {
    let pairs = query.iter().filter(|(_, value)| !value.is_empty());
    match Serializer::new(String::new()).extend_pairs(pairs).finish() {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// Escapes a name as one segment of a path.
pub(crate) fn segment(name: &str) -> String {
    let escaped: String = byte_serialize(name.as_bytes()).collect();
    escaped.replace('+', "%20")
}

pub(crate) fn source_link(name: &str) -> Html {
    html! {
        @if name.is_empty() { (nothing()) }
        @else { a href={ "/sources/" (segment(name)) } { (name) } }
    }
}

/// Links to a job. 0 stands for none.
pub(crate) fn job_link(job: u64) -> Html {
    html! {
        @if job == 0 { (nothing()) } @else { a href={ "/jobs/" (job) } { "see the job" } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_inside_their_part_of_an_address() {
        assert_eq!(segment("a b/c?d+#"), "a%20b%2Fc%3Fd%2B%23");
        assert_eq!(href("/a", &[("q", "x&y=z"), ("e", "")]), "/a?q=x%26y%3Dz");
        assert_eq!(href("/a", &[("e", "")]), "/a");
    }
}
