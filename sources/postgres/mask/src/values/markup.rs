//! Scrambles the values of XML, and of YAML as Rails stores it. Their names and their syntax stay.

use regex::{Captures, Regex};
use std::sync::LazyLock;

use super::ValueMasker;

/// What begins a line: the marks of lists, a key, and a tag or an anchor. The names in a queued job are code too.
static YAML_SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^(?:---)? *(?:- +)*(?:(?:job_class|method_name|queue_name): [!-~]+$|:?[a-z_][a-z0-9_]*:(?: +|$))?(?:[!&*][!-~]*(?: +|$))*(?::[a-z_][a-z0-9_]*$|[|>][0-9+-]*$)?")
        .expect("a valid pattern")
});

/// A section without markup, a comment, a declaration, or a tag.
static XML_MARKUP: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(
        r#"(?s)<!\[CDATA\[(?<raw>.*?)\]\]>|<!--.*?-->|<\?.*?\?>|<(?:[^>"']|"[^"]*"|'[^']*')*>"#,
    )
    .expect("a valid pattern")
});

static XML_ATTRIBUTE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"([^\x00- =<]+)( *= *)(?:"([^"]*)"|'([^']*)')"#).expect("a valid pattern")
});

static XML_ENTITY: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"&[#0-9A-Za-z]+;").expect("a valid pattern"));

pub(super) fn is_yaml(text: &str) -> bool {
    ["---\n", "--- "]
        .iter()
        .any(|start| text.starts_with(start))
        && text.ends_with('\n')
}

impl ValueMasker {
    pub(super) fn write_yaml(&mut self, text: &str, out: &mut Vec<u8>) {
        for line in text.split_terminator('\n') {
            let syntax = YAML_SYNTAX.find(line).map_or(0, |found| found.end());
            out.extend(&line.as_bytes()[..syntax]);
            // A scrambled escape would be invalid.
            let value = line[syntax..].replace("\\\"", " ").replace('\\', " ");
            // So ends a time in UTC.
            let (value, zone) = value.split_at(value.strip_suffix(" Z").unwrap_or(&value).len());
            self.write_prose(value, out);
            out.extend(zone.as_bytes());
            out.push(b'\n');
        }
    }

    pub(super) fn write_xml(&mut self, text: &str, out: &mut Vec<u8>) {
        let mut end = 0;
        for found in XML_MARKUP.captures_iter(text) {
            let markup = found.get_match();
            out.extend(self.mask_content(&text[end..markup.start()]).as_bytes());
            end = markup.end();
            let masked = match (found.name("raw"), markup.as_str()) {
                (Some(raw), _) => format!("<![CDATA[{}]]>", self.mask_content(raw.as_str())),
                // The server does not return a declaration as it was sent.
                (_, tag) if tag.starts_with("<!--") || tag.starts_with("<?") => continue,
                (_, tag) => self.mask_attributes(tag),
            };
            out.extend(masked.as_bytes());
        }
        out.extend(self.mask_content(&text[end..]).as_bytes());
    }

    fn mask_attributes(&mut self, tag: &str) -> String {
        let mask = |found: &Captures<'_>| {
            let (whole, [name, sign, value]) = found.extract();
            if name.starts_with("xmlns") {
                return whole.to_owned();
            }
            format!(
                "{name}{sign}\"{}\"",
                self.mask_content(value).replace('"', "'")
            )
        };
        XML_ATTRIBUTE.replace_all(tag, mask).into_owned()
    }

    fn mask_content(&mut self, content: &str) -> String {
        let mut masked = Vec::new();
        self.write_prose(&XML_ENTITY.replace_all(content, "-"), &mut masked);
        String::from_utf8_lossy_owned(masked)
    }
}
