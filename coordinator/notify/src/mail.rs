//! Composes mail.

use holdfast_types::{Fault, Timestamp};
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use std::time::{Duration, UNIX_EPOCH};

use crate::destination::MailAccount;
use crate::message::{Message, Status};

/// Builds the mail for a message. Users' text appears only in its body.
pub(crate) fn compose(
    account: &MailAccount,
    message: &Message,
    now: Timestamp,
) -> Result<lettre::Message, Fault> {
    let domain = account.from.email.domain();
    let id = |status| format!("<{}@{domain}>", message.id_with(status));
    // RFC 3834: out-of-office replies must not answer this mail.
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    let mut mail = lettre::Message::builder()
        .from(account.from.clone())
        .date(UNIX_EPOCH + Duration::from_millis(now.as_millis()))
        .subject(format!("[Holdfast] {}", message.title()))
        .message_id(Some(id(message.status)))
        .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()))
        .header(ContentType::TEXT_PLAIN);
    for recipient in &account.to {
        mail = mail.to(recipient.clone());
    }
    if message.status == Status::Resolved {
        mail = mail
            .in_reply_to(id(Status::Firing))
            .references(id(Status::Firing));
    }
    mail.body(message.details()).map_err(|error| {
        let message = format!("the mail cannot be composed: {error}");
        Fault::invalid(message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::destination::Encryption;
    use crate::message::sample;

    #[test]
    fn users_text_stays_out_of_the_headers_and_the_end_answers_the_beginning() {
        let account = MailAccount {
            encryption: Encryption::None,
            port: 25,
            login: None,
            from: "holdfast@example.com".parse().expect("an address"),
            to: vec!["ann@example.com".parse().expect("an address")],
        };
        let [firing, resolved] = [Status::Firing, Status::Resolved].map(|status| {
            let message = sample(status, "label\r\nBcc: eve@example.com");
            compose(&account, &message, Timestamp::from_millis(0)).expect("a mail")
        });
        let text = String::from_utf8(firing.formatted()).expect("text");
        assert!(!text.contains("\nBcc"), "{text}");
        assert!(!firing.headers().to_string().contains("eve@"), "{text}");
        let id = firing.headers().get_raw("Message-ID").expect("an id");
        assert_eq!(resolved.headers().get_raw("In-Reply-To"), Some(id));
        assert_ne!(resolved.headers().get_raw("Message-ID"), Some(id));
    }
}
