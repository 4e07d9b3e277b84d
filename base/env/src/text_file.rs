//! Decoding of small user-written files: keys, passwords, addresses, settings, certificates.

use holdfast_types::Fault;

/// The byte-order mark that some editors put before UTF-8.
const MARK: &[u8] = b"\xef\xbb\xbf";

/// Strips a leading byte-order mark, if there is one.
#[must_use]
pub fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(MARK).unwrap_or(bytes)
}

/// Decodes a UTF-8 file and strips its byte-order mark. `name` identifies the file in errors.
///
/// # Errors
/// `InvalidArgument` if the file has another encoding.
pub fn decode_text(name: &str, bytes: Vec<u8>) -> Result<String, Fault> {
    String::from_utf8(unmarked(name, bytes)?).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let before = error.as_bytes().iter().take(valid);
        let line = before.filter(|byte| **byte == b'\n').count() + 1;
        not_utf_8(name, &format!(": see line {line}"))
    })
}

/// Decodes a file that is shared with other programs, which accept comments in other encodings.
/// Replaces invalid UTF-8.
///
/// # Errors
/// `InvalidArgument` if the file is UTF-16.
pub fn decode_shared_text(name: &str, bytes: Vec<u8>) -> Result<String, Fault> {
    let text = String::from_utf8(unmarked(name, bytes)?);
    Ok(text.unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

/// Strips a byte-order mark, and rejects UTF-16.
fn unmarked(name: &str, mut bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(not_utf_8(name, ", but UTF-16"));
    }
    // Strip in place, because the bytes may contain a secret.
    let mark = bytes.len() - without_mark(&bytes).len();
    bytes.drain(..mark);
    Ok(bytes)
}

fn not_utf_8(name: &str, more: &str) -> Fault {
    let what = format!("{name} is not UTF-8{more}");
    Fault::invalid(what).hint("save it as UTF-8")
}

/// Converts a file whose lines end in carriage returns alone. In any other file, a lone one may be
/// part of a secret.
#[must_use]
pub fn with_line_feeds(text: String) -> String {
    if text.contains('\n') || !text.contains('\r') {
        text
    } else {
        text.replace('\r', "\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    #[test]
    fn utf_8_is_read_with_and_without_a_mark() {
        for (bytes, text) in [
            (&b"abc\r\n"[..], "abc\r\n"),
            (b"\xef\xbb\xbfabc", "abc"),
            (b"\xef\xbb\xbf", ""),
            (b"", ""),
            ("sch\u{f6}n".as_bytes(), "sch\u{f6}n"),
        ] {
            let read = decode_text("the file f", bytes.to_vec());
            assert_eq!(read.as_deref(), Ok(text));
            assert_eq!(decode_shared_text("the file f", bytes.to_vec()), read);
            assert_eq!(without_mark(bytes), text.as_bytes());
        }
    }

    #[test]
    fn other_encodings_are_refused_with_the_cause() {
        for (bytes, words) in [
            (&b"\xff\xfea\0b\0"[..], "UTF-16"),
            (b"\xfe\xff\0a\0b", "UTF-16"),
            (b"a\nsch\xf6n", "line 2"),
        ] {
            let fault = decode_text("the file f", bytes.to_vec()).expect_err(words);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(
                fault.message.contains(words) && fault.message.contains("the file f is not UTF-8"),
                "{fault}"
            );
        }
    }

    #[test]
    fn a_shared_file_may_have_a_comment_in_another_encoding() {
        let read = decode_shared_text("it", b"# sch\xf6n\nkey".to_vec());
        assert_eq!(read.as_deref(), Ok("# sch\u{fffd}n\nkey"));
        let fault = decode_shared_text("it", b"\xff\xfea\0".to_vec()).expect_err("UTF-16");
        assert!(fault.message.contains("UTF-16"), "{fault}");
    }
}
