//! Shows the cluster's messages, which are written for terminals and logs, to people.

use maud::{Html, html};

use super::values::sentence;

/// The digits from which a number is the id of a job, a schedule or a hold.
const ID_DIGITS: usize = 15;
/// The length up to which a message is shown whole.
const SHORT: usize = 130;
/// A shorter beginning says too little to stand for a message.
const LEAST: usize = 24;

/// Whether a text has such an id.
fn has_id(text: &str) -> bool {
    text.split(|character: char| !character.is_ascii_digit())
        .any(|digits| digits.len() >= ID_DIGITS)
}

/// Shows the gist of a message, and folds the rest.
pub(crate) fn message(text: &str) -> Html {
    html! { (gist(text)) (details(text)) }
}

/// Shows one sentence, with what is in backticks as code.
pub(crate) fn gist(text: &str) -> Html {
    let gist = sentence(&cut(&without_ids(text)));
    let has_code = gist.matches('`').count().is_multiple_of(2);
    html! {
        @for (number, part) in gist.split('`').enumerate() {
            @if has_code && number % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// Folds the whole message, if its gist leaves something out.
pub(crate) fn details(text: &str) -> Html {
    html! { @if has_id(text) || text.len() > SHORT { details.fold { summary { "Details" } p.mono { (text) } } } }
}

/// Replaces `job 1885898773042827264` with `a job`, and names a schedule by its label.
pub(crate) fn without_ids(text: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    let mut rest = text.split(' ').peekable();
    while let Some(word) = rest.next() {
        let ending = word.trim_start_matches(|character: char| character.is_ascii_digit());
        let is_id = word.len() - ending.len() >= ID_DIGITS;
        let Some(noun) =
            words.pop_if(|noun| is_id && ["job", "schedule", "hold"].contains(&noun.as_str()))
        else {
            words.push(word.to_owned());
            continue;
        };
        let label =
            rest.next_if(|next| ending.is_empty() && next.starts_with('(') && next.contains(')'));
        words.push(
            match label.and_then(|label| label.trim_start_matches('(').rsplit_once(')')) {
                Some((kind, ending)) if noun == "job" => {
                    format!("a {} job{ending}", kind.to_lowercase())
                }
                Some((label, ending)) => format!("{noun} {label}{ending}"),
                None if words.last().is_some_and(|word| word == "no") => {
                    format!("such {noun}{ending}")
                }
                None => format!("a {noun}{ending}"),
            },
        );
    }
    words.join(" ")
}

/// Returns the beginning and the cause of a long message, and no request that a library quotes.
fn cut(text: &str) -> String {
    if text.len() <= SHORT {
        return text.to_owned();
    }
    // The last part of a chain of errors is its cause.
    // A last part of one word is the object of the part before it.
    let parts = text
        .rmatch_indices(": ")
        .map(|(at, _)| (&text[..at], &text[at + 2..]));
    if let Some((head, cause)) = parts.take(2).find(|(_, cause)| cause.contains(' '))
        && cause.len() <= SHORT
        && !cause.contains('%')
    {
        return format!("{}: {cause}", cut_end(head));
    }
    cut_end(text)
}

fn cut_end(text: &str) -> String {
    if text.len() <= SHORT && !text.contains('%') {
        return text.to_owned();
    }
    let ends = text
        .match_indices([':', ';'])
        .filter(|(at, _)| text[at + 1..].starts_with(' '));
    let heads = ends
        .map(|(at, _)| &text[..at])
        .take_while(|head| head.len() <= SHORT && !head.contains('%'));
    match heads.last().filter(|head| head.len() >= LEAST) {
        Some(head) => head.to_owned(),
        None => text.chars().take(SHORT).chain(['…']).collect(),
    }
}

/// Names a collection without its parameters and escapes, and a directory by its path.
pub(crate) fn collection_name(uri: &str) -> String {
    let place = uri.split('?').next().unwrap_or_default();
    let escaped = place
        .strip_prefix("file://")
        .unwrap_or(place)
        .replace('+', "%2B")
        .replace('&', "%26")
        .replace('=', "%3D");
    url::form_urlencoded::parse(escaped.as_bytes())
        .map(|(name, _)| name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_see_labels_and_code_and_can_unfold_the_numbers() {
        let shown = message("schedule 1885898773042827264 (nightly): job 1885898773042827265 (BACKUP) needs `a <b>`").into_string();
        assert!(
            shown.starts_with(
                "Schedule nightly: a backup job needs <code>a &lt;b&gt;</code><details"
            ),
            "{shown}"
        );
        assert!(shown.contains("1885898773042827265"));
        assert_eq!(
            without_ids("there is no schedule 1885898773042827264"),
            "there is no such schedule"
        );
        assert_eq!(message("no table 7").into_string(), "No table 7");
    }

    #[test]
    fn a_long_message_keeps_its_cause() {
        let long = format!(
            "{}password authentication failed",
            "cannot follow the database: ".repeat(9)
        );
        let shown = cut(&long);
        let cause = "the mask has no rule for 1 column: users.phone";
        assert!(cut(&format!("{long}: {cause}")).ends_with(cause));
        assert!(shown.len() < long.len() && shown.ends_with(": password authentication failed"));
    }

    #[test]
    fn a_wall_of_text_is_one_sentence() {
        let wall = format!(
            "the store cannot be reached: GET http://s3/a%2Fb failed: {}",
            "é".repeat(200)
        );
        assert_eq!(gist(&wall).into_string(), "The store cannot be reached");
        assert_eq!(
            gist(&"é".repeat(200)).into_string().chars().count(),
            SHORT + 1
        );
        assert_eq!(
            collection_name("file:///srv/a%20b+c?HOLDFAST_LOCALITY=default"),
            "/srv/a b+c"
        );
    }
}
