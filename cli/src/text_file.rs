//! Reads small, hand-written text files with passwords, passphrases or addresses. They are UTF-8,
//! with or without a byte-order mark, and may have any system's line endings.

use holdfast_env::{Env, decode_text, read_at_most, with_line_feeds, without_mark};
use holdfast_postgres_local::MaskRules;
use holdfast_types::{ErrorCode, Fault, JobOption};
use std::io::{self, BufRead, Read, stdin};
use std::sync::Arc;

/// The maximum size of such a file, in bytes.
pub(crate) const MAX_TEXT_FILE_BYTES: u64 = 1 << 20;
/// The maximum size of a configuration file, in bytes.
const MAX_SETTINGS_BYTES: u64 = 128 << 10;
/// Quotation marks, including those of word processors.
const QUOTES: [char; 7] = ['"', '\'', '“', '”', '„', '‘', '’'];

/// Reads the first line of a file, or of standard input for `-`, without its line ending. `what`
/// names the content in errors.
pub(crate) async fn read_line(env: &Env, file: &str, what: &str) -> Result<String, Fault> {
    let text = decode_text(&place(file), read_bytes(env, file, what).await?)?;
    let line = first_line(&with_line_feeds(text));
    if line.is_empty() {
        Err(missing(what, file))
    } else {
        Ok(line)
    }
}

/// Reads a passphrase from the first line. Keeps a byte-order mark and lone carriage returns,
/// because the keys of older chains were derived with them. `is_new` means that the passphrase has
/// not encrypted anything yet. A new passphrase that is only a byte-order mark is rejected.
pub(crate) async fn read_passphrase(env: &Env, file: &str, is_new: bool) -> Result<String, Fault> {
    let bytes = read_bytes(env, file, "passphrase").await?;
    let mark = if without_mark(&bytes).len() < bytes.len() {
        "\u{feff}"
    } else {
        ""
    };
    let line = first_line(&decode_text(&place(file), bytes)?);
    if line.is_empty() && (is_new || mark.is_empty()) {
        Err(missing("passphrase", file))
    } else {
        Ok(format!("{mark}{line}"))
    }
}

/// Reads the URIs of a file, one per line. Skips empty lines and lines that begin with `#`, and
/// strips quotation marks around a URI.
pub(crate) async fn read_uris(env: &Env, file: &str) -> Result<Vec<String>, Fault> {
    Ok(uris(&read_text(env, file).await?))
}

/// Reads a whole file.
pub(crate) async fn read_text(env: &Env, file: &str) -> Result<String, Fault> {
    let bytes = read_small_file(env, file).await?;
    decode_text(&place(file), bytes).map(with_line_feeds)
}

/// Reads SQL from standard input, up to its end.
pub(crate) async fn read_statements(env: &Env) -> Result<String, Fault> {
    let read = || {
        let mut text = Vec::new();
        let mut stdin = stdin().lock().take(MAX_TEXT_FILE_BYTES + 1);
        stdin.read_to_end(&mut text).map(|_| text)
    };
    let text = env
        .blocking(read)
        .await
        .map_err(|error| Fault::invalid(format!("the statements cannot be read: {error}")))?;
    if text.len() as u64 > MAX_TEXT_FILE_BYTES {
        return Err(Fault::invalid(format!(
            "the statements are longer than {MAX_TEXT_FILE_BYTES} bytes"
        )));
    }
    decode_text("standard input", text)
}

/// Reads a file that must contain exactly one URI.
pub(crate) async fn read_uri(env: &Env, file: &str) -> Result<String, Fault> {
    let mut uris = read_uris(env, file).await?;
    match (uris.pop(), uris.len()) {
        (Some(uri), 0) => Ok(uri),
        (None, _) => Err(Fault::invalid(format!(
            "there is no URI in the file {file}"
        ))),
        (Some(_), more) => Err(Fault::invalid(format!(
            "there are {} URIs in the file {file}, and one is needed",
            more + 1
        ))),
    }
}

/// Reads a whole file, or for `-` the first line of standard input.
async fn read_bytes(env: &Env, file: &str, what: &str) -> Result<Vec<u8>, Fault> {
    if file != "-" {
        return read_small_file(env, file).await;
    }
    let mut line = Vec::new();
    let read = stdin()
        .lock()
        .take(MAX_TEXT_FILE_BYTES)
        .read_until(b'\n', &mut line);
    read.map_err(|error| {
        Fault::invalid(format!(
            "the {what} cannot be read from standard input: {error}"
        ))
    })?;
    Ok(line)
}

async fn read_small_file(env: &Env, file: &str) -> Result<Vec<u8>, Fault> {
    let bytes = read_file(env, file.to_owned()).await?;
    if bytes.len() as u64 > MAX_TEXT_FILE_BYTES {
        Err(Fault::invalid(format!(
            "the file {file} is longer than {MAX_TEXT_FILE_BYTES} bytes"
        )))
    } else {
        Ok(bytes)
    }
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().to_owned()
}

fn uris(text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| unquoted(line.trim()));
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

/// Strips surrounding quotation marks. A lone trailing one is kept, because a secret in a URI may
/// end with one.
fn unquoted(text: &str) -> &str {
    match text.strip_prefix(QUOTES) {
        Some(text) => text.strip_suffix(QUOTES).unwrap_or(text).trim(),
        None => text,
    }
}

/// Describes a file for error messages.
fn place(file: &str) -> String {
    match file {
        "-" => "standard input".to_owned(),
        _ => format!("the file {file}"),
    }
}

fn missing(what: &str, file: &str) -> Fault {
    let place = place(file);
    Fault::invalid(format!("there is no {what} in the first line of {place}"))
}

/// Reads a small file.
pub(crate) async fn read_file(env: &Env, path: String) -> Result<Vec<u8>, Fault> {
    let disk = Arc::clone(&env.disk);
    env.blocking(move || {
        let read = disk.read(&path);
        read.map_err(|error| unreadable(&format!("the file {path}"), &error))
    })
    .await
}

/// Reads a configuration file, which `name` describes.
pub(crate) fn read_settings(path: &str, name: &str) -> Result<Vec<u8>, Fault> {
    read_at_most(path, MAX_SETTINGS_BYTES).map_err(|error| unreadable(name, &error))
}

/// Reads a file whose content is the value of an option.
pub(crate) fn read_document(path: &str) -> Result<String, Fault> {
    let bytes = read_at_most(path, JobOption::MAX_DOCUMENT_BYTES as u64);
    let bytes = bytes.map_err(|error| unreadable(&place(path), &error))?;
    decode_text(&place(path), bytes).map(with_line_feeds)
}

/// Reads a file of rules, and checks its syntax.
pub(crate) fn read_mask(path: &str) -> Result<String, Fault> {
    let text = read_document(path)?;
    MaskRules::parse(&text)?;
    Ok(text)
}

fn unreadable(name: &str, error: &io::Error) -> Fault {
    let code = match error.kind() {
        io::ErrorKind::FileTooLarge => ErrorCode::InvalidArgument,
        _ => ErrorCode::NotFound,
    };
    Fault::new(code, format!("cannot read {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env::Disk;
    use holdfast_env_testing::MemoryDisk;
    use proptest::prelude::*;
    use std::sync::Arc;

    /// Returns the result of `read` on a file with this content.
    fn read_from<T>(
        content: &[u8],
        read: impl AsyncFnOnce(&Env, &str) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let disk = MemoryDisk::new();
        disk.write_atomically("f", content).expect("written");
        actix_rt::System::new().block_on(async {
            let mut env = Env::system();
            env.disk = Arc::new(disk);
            read(&env, "f").await
        })
    }

    #[test]
    fn the_first_line_is_read_however_the_file_was_saved() {
        for (content, line) in [
            ("secret", "secret"),
            ("secret\n", "secret"),
            ("secret\r\n# a comment\r\n", "secret"),
            ("\u{feff}secret\r\n", "secret"),
            ("secret\r# a comment\r", "secret"),
            ("two words \n", "two words "),
        ] {
            let read = read_from(content.as_bytes(), async |env: &Env, file: &str| {
                read_line(env, file, "password").await
            });
            assert_eq!(read.as_deref(), Ok(line), "{content:?}");
        }
        for (content, words) in [
            (&b""[..], "no password in the first line of the file f"),
            (
                b"\xef\xbb\xbf\n",
                "no password in the first line of the file f",
            ),
            (b"\nsecret", "no password in the first line of the file f"),
            (b"\xff\xfes\0e\0", "UTF-16"),
            (b"sch\xf6n", "not UTF-8"),
        ] {
            let read = read_from(content, async |env: &Env, file: &str| {
                read_line(env, file, "password").await
            });
            let fault = read.expect_err(words);
            assert!(fault.message.contains(words), "{fault}");
        }
    }

    #[test]
    fn a_passphrase_is_read_as_earlier_releases_read_it() {
        for (content, is_new, passphrase) in [
            ("secret\n", true, Some("secret")),
            ("two words \r\nmore", true, Some("two words ")),
            ("\u{feff}secret\r\n", true, Some("\u{feff}secret")),
            ("\u{feff}\n", false, Some("\u{feff}")),
            ("\u{feff}\n", true, None),
            ("", false, None),
        ] {
            let read = read_from(content.as_bytes(), async |env: &Env, file: &str| {
                read_passphrase(env, file, is_new).await
            });
            assert_eq!(read.ok().as_deref(), passphrase, "{content:?}");
        }
    }

    #[test]
    fn a_list_of_uris_may_have_comments_and_quotation_marks() {
        let text = "# of every day\r\n\r\n\t“aws:///k?REGION=r”\r\n'vault://h/transit/k' \ns3://b?KEY=x'\n";
        let expected = ["aws:///k?REGION=r", "vault://h/transit/k", "s3://b?KEY=x'"];
        assert_eq!(uris(text), expected);
        for (content, words) in [
            ("# none\n", "no URI in the file f"),
            ("s3://a\ns3://b\n", "2 URIs in the file f"),
        ] {
            let read = read_from(content.as_bytes(), async |env: &Env, file: &str| {
                read_uri(env, file).await
            });
            let fault = read.expect_err(words);
            assert!(fault.message.contains(words), "{fault}");
        }
    }

    proptest! {
        #[test]
        fn no_file_panics(content: Vec<u8>) {
            if let Ok(text) = decode_text("f", content) {
                uris(&text);
            }
        }
    }

    #[tokio::test]
    async fn an_endless_file_is_refused() {
        let passphrase = read_passphrase(&Env::system(), "/dev/zero", true)
            .await
            .map(drop);
        for read in [passphrase, read_settings("/dev/zero", "it").map(drop)] {
            let fault = read.expect_err("endless");
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(fault.message.contains("longer than"), "{fault}");
        }
    }
}
