//! The response of a key management service.

use holdfast_types::Fault;
use serde::Deserialize;
use zeroize::Zeroizing;

/// The maximum number of characters that an error quotes from a response.
const MAX_WORDS: usize = 300;

/// A service's response.
pub(crate) struct KmsResponse {
    pub(crate) status: u16,
    pub(crate) body: Zeroizing<Vec<u8>>,
}

impl KmsResponse {
    pub(crate) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Parses the body as JSON.
    pub(crate) fn json<'a, T: Deserialize<'a>>(&'a self, who: &str) -> Result<T, Fault> {
        serde_json::from_slice(&self.body).map_err(|_| {
            Fault::precondition(format!("{who} sent a response that cannot be parsed"))
                .hint("check that the URI points to this kind of service")
        })
    }

    /// Returns the string at a JSON pointer in the body, or an empty string.
    pub(super) fn text_at(&self, pointer: &str) -> String {
        let json: Option<serde_json::Value> = serde_json::from_slice(&self.body).ok();
        let text = json
            .as_ref()
            .and_then(|json| json.pointer(pointer)?.as_str());
        text.unwrap_or_default().to_owned()
    }

    /// Returns the body as one truncated line, for error messages.
    pub(super) fn describe(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        let kms_client: String = text.split_whitespace().collect::<Vec<_>>().join(" ");
        kms_client
            .chars()
            .filter(|c| !c.is_control())
            .take(MAX_WORDS)
            .collect()
    }
}
