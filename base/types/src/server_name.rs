//! How messages name a member of a source. Users know a member as a server.

/// The name of the member of a source that consists of one server.
pub const ONLY_MEMBER: &str = "server";

/// Names a member in a message: `the server`, or `server eu`.
#[must_use]
pub fn name_server(member: &str) -> String {
    if member == ONLY_MEMBER {
        "the server".to_owned()
    } else {
        format!("server {member}")
    }
}

/// Replaces `member NAME` in a stored message with the words of [`name_server`].
///
/// The ledger writes and looks for `member NAME` in the errors of jobs. Those errors are replicated
/// state, so they can be reworded only for display.
#[must_use]
pub fn reword_member(message: &str, member: &str) -> String {
    let stored = format!("member {member}");
    // A clause that just names the only server tells the reader nothing.
    let clauses: Vec<&str> = message
        .split(": ")
        .filter(|clause| member != ONLY_MEMBER || *clause != stored)
        .collect();
    let message = clauses.join(": ");
    let server = name_server(member);
    let mut parts = message.split(stored.as_str());
    let mut reworded = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        let is_longer_name =
            rest.starts_with(|letter: char| letter.is_alphanumeric() || "_-".contains(letter));
        reworded.push_str(if is_longer_name { &stored } else { &server });
        reworded.push_str(rest);
    }
    reworded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_message_names_a_server() {
        for (member, stored, shown) in [
            ("server", "member server: away", "away"),
            ("server", "on member server: away", "on the server: away"),
            ("server", "member server2: away", "member server2: away"),
            ("eu", "member eu: away", "server eu: away"),
            ("o", "not a member of app", "not a member of app"),
        ] {
            assert_eq!(reword_member(stored, member), shown);
        }
    }
}
