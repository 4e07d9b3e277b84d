//! Scrambles a text so that each address, URL, UUID, time, phone number and HTML tag in it stays one.
//!
//! Such a *form* gets the mask that it would get in a column of its own. The rest of the text is scrambled as a whole.

use regex::Regex;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;
use uuid::Uuid;

use super::{ValueMasker, letters, numbers, scramble_bits, scramble_uuid, times};
use crate::permutation::Symbol;

/// Applications look for these whole texts, and none tells anything about a person.
const CONSTANTS: [&str; 11] = [
    "admin",
    "anonymous",
    "default",
    "deleted",
    "en",
    "false",
    "guest",
    "none",
    "null",
    "system",
    "true",
];
const CALENDAR: &str =
    "mon tue wed thu fri sat sun jan feb mar apr may jun jul aug sep oct nov dec";

const HEX: &[u8] = b"0123456789abcdef";
const CROCKFORD: &[u8] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// The length of a CUID, as Prisma makes them, and that of a ULID.
const CUID_LENGTH: usize = 25;
const ULID_LENGTH: usize = 26;

/// Two digits of a phone number keep its country.
const PHONE_PREFIX: usize = "+49".len();

/// No host has this ending, so staging can call no real one.
const HOST_ENDING: &str = ".invalid";

static FORMS: LazyLock<Regex> = LazyLock::new(|| {
    let forms = [
        r#"(?i-u:\b(?:amqps?|ftp|git|https?|mysql|postgres(?:ql)?|rediss?|s3|smtps?|ssh|wss?)://)[^\x00- /?#"'<>),\\]*"#,
        r#"[^\x00- "'(),/:;<=>?@\[\\\]]+@[^\x00-,/:-@\[-`]+\.[A-Za-z]{2,}"#,
        r"(?i-u:[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})",
        r"(?-u:\b\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d(?::?\d\d)?)?)?)",
        r"(?-u:\b\d\d:\d\d(?::\d\d)?\b)",
        r"(?-u:\b\d{1,3}(?:\.\d{1,3}){3}\b)",
        r"(?-u:\+[1-9]\d(?:[ ().-]{0,2}\d){5,13}|\+[1-9](?:[ ().-]{1,2}\d)(?:[ ().-]{0,2}\d){5,13})",
        r"(?i-u:\b[0-9a-f]{32,}\b|#[0-9a-f]{6}\b|(?:%[0-9a-f]{2})+)",
        r"(?i-u:\b(?:c[0-9a-z]{24}|[0-7][0-9a-hjkmnp-tv-z]{25})\b)",
        r"</?(?:a|b|blockquote|br|code|div|em|h[1-6]|i|li|ol|p|pre|span|strong|table|td|th|tr|u|ul)(?:/?>| )",
        // A digit alone is an option, or the key of a row.
        r"(?-u:\b\d\b)",
    ];
    Regex::new(&forms.join("|")).expect("a valid pattern")
});

/// Whether a key of JSON is no name from the application's code. Short numbers are the keys of rows.
pub(crate) fn is_data(key: &str) -> bool {
    may_have_form(key) && FORMS.find_iter(key).any(|form| form.len() > 1)
        || key.bytes().filter(u8::is_ascii_digit).count() > 8
}

fn is_constant(text: &[u8]) -> bool {
    CONSTANTS
        .iter()
        .any(|word| word.as_bytes().eq_ignore_ascii_case(text))
}

/// Whether a text has the times of cron, systemd or iCalendar, such as `15 3 * * mon`.
pub(crate) fn is_schedule(text: &str) -> bool {
    let is_name = |word: &str| word.len() == 3 && CALENDAR.contains(&word.to_ascii_lowercase());
    let is_recurrence = text.trim_start_matches("RRULE:").starts_with("FREQ=")
        && !text.contains(char::is_lowercase);
    is_recurrence
        || text.contains('*')
            && !text.contains("**")
            && text
                .split(|letter: char| !letter.is_alphanumeric())
                .all(|word| {
                    word.len() <= 2 && word.bytes().all(|byte| byte.is_ascii_digit())
                        || is_name(word)
                })
}

fn may_have_form(text: &str) -> bool {
    text.bytes()
        .any(|byte| byte.is_ascii_digit() || b"@:#%<".contains(&byte))
}

impl ValueMasker {
    pub(super) fn write_prose(&mut self, text: &str, out: &mut Vec<u8>) {
        if is_constant(text.as_bytes()) || is_schedule(text) {
            return out.extend(text.as_bytes());
        }
        if !may_have_form(text) {
            let start = out.len();
            letters::scramble(&mut self.scrambler, text, out);
            // No other text may get a constant's place.
            while is_constant(&out[start..]) {
                let taken = String::from_utf8_lossy_owned(out.split_off(start));
                letters::scramble(&mut self.scrambler, &taken, out);
            }
            return;
        }
        if let Some(masked) = self.mask_number(text).or_else(|| self.mask_ipv6(text)) {
            return out.extend(masked.as_bytes());
        }
        // Each form with the number of the other characters before it.
        let mut forms = Vec::new();
        let mut others = String::new();
        let mut end = 0;
        for found in FORMS.find_iter(text) {
            if let Some(masked) = self.mask_form(found.as_str()) {
                let before = &text[end..found.start()];
                others += before;
                forms.push((before.chars().count(), masked));
                end = found.end();
            }
        }
        if forms.is_empty() {
            return letters::scramble(&mut self.scrambler, text, out);
        }
        others += &text[end..];
        let others = self.mask_letters(&others);
        let mut others = others.chars();
        for (count, masked) in forms {
            out.extend(others.by_ref().take(count).collect::<String>().as_bytes());
            out.extend(masked.as_bytes());
        }
        out.extend(others.as_str().as_bytes());
    }

    fn mask_letters(&mut self, text: &str) -> String {
        let mut masked = Vec::new();
        letters::scramble(&mut self.scrambler, text, &mut masked);
        String::from_utf8_lossy_owned(masked)
    }

    /// Digits alone get the mask of their number. Leading zeros stay.
    fn mask_number(&mut self, text: &str) -> Option<String> {
        if text.len() == 1 || !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let (zeros, digits) =
            text.split_at(text.find(|digit| digit != '0').unwrap_or(text.len() - 1));
        Some(zeros.to_owned() + &numbers::scramble_text(&mut self.scrambler, digits, false)?)
    }

    fn mask_ipv6(&mut self, text: &str) -> Option<String> {
        self.mask_ip(text.parse::<Ipv6Addr>().ok()?.into())
    }

    fn mask_ip(&mut self, address: IpAddr) -> Option<String> {
        if !self.may_grow {
            return None;
        }
        let bytes = &match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        let mut masked = Vec::new();
        scramble_bits(&mut self.scrambler, bytes, bytes.len() * 8, &mut masked);
        Some(match address {
            IpAddr::V4(_) => Ipv4Addr::from(<[u8; 4]>::try_from(masked).ok()?).to_string(),
            IpAddr::V6(_) => Ipv6Addr::from(<[u8; 16]>::try_from(masked).ok()?).to_string(),
        })
    }

    /// Returns `None` if the text only looks like a form, or if its mask has no room.
    fn mask_form(&mut self, form: &str) -> Option<String> {
        if let Some((scheme, authority)) = form.split_once("://") {
            return Some(format!("{scheme}://{}", self.mask_authority(authority)));
        }
        if form.contains('@') {
            let mut address = Vec::new();
            letters::write_address(&self.scrambler, form, &mut address);
            return self
                .may_grow
                .then(|| String::from_utf8_lossy_owned(address));
        }
        if let Ok(address) = form.parse() {
            return self.mask_ip(address);
        }
        let masked = match (form.as_bytes()[0], form.len()) {
            (_, 1) | (b'<', _) => return Some(form.to_owned()),
            (b'+', _) => {
                let (country, rest) = form.split_at(PHONE_PREFIX);
                return Some(country.to_owned() + &self.mask_letters(rest));
            }
            (b'%', length) => {
                let hash = self.scrambler.hash(form.as_bytes());
                let letters = hash.iter().cycle().take(length / 3);
                return Some(
                    letters
                        .map(|byte| format!("%{:02X}", b'a' + byte % 26))
                        .collect(),
                );
            }
            _ if let Ok(uuid) = Uuid::try_parse(form) => {
                let masked =
                    Uuid::from_bytes(scramble_uuid(&mut self.scrambler, uuid.into_bytes()));
                if form.contains('-') {
                    masked.to_string()
                } else {
                    masked.simple().to_string()
                }
            }
            _ if form.contains([':', '-', '.']) => {
                return times::scramble_text(&mut self.scrambler, form);
            }
            (b'#', _) => self.mask_symbols(form, 1, HEX)?,
            (_, CUID_LENGTH) => return Some(form[..1].to_owned() + &self.mask_letters(&form[1..])),
            (_, ULID_LENGTH) => self.mask_symbols(form, 1, CROCKFORD)?,
            _ => self.mask_symbols(form, 0, HEX)?,
        };
        let has_capitals = form.bytes().any(|byte| byte.is_ascii_uppercase());
        Some(if has_capitals {
            masked.to_ascii_uppercase()
        } else {
            masked
        })
    }

    /// Masks a URL's user and host. The port stays.
    fn mask_authority(&mut self, authority: &str) -> String {
        let is_port = |port: &str| port.parse::<u16>().is_ok();
        let port = authority
            .rfind(':')
            .filter(|colon| is_port(&authority[colon + 1..]));
        let (host, port) = authority.split_at(port.unwrap_or(authority.len()));
        let is_name = host.ends_with(char::is_alphanumeric);
        let ending = if self.may_grow && is_name {
            HOST_ENDING
        } else {
            ""
        };
        format!(
            "{}{ending}{port}",
            self.mask_letters(&host.replace('%', "-"))
        )
    }

    /// Scrambles within an alphabet, except for the first `kept` characters.
    fn mask_symbols(&mut self, text: &str, kept: usize, alphabet: &[u8]) -> Option<String> {
        let radix = u16::try_from(alphabet.len()).ok()?;
        let find = |byte: u8| {
            let place = alphabet
                .iter()
                .position(|own| *own == byte.to_ascii_lowercase())?;
            Some(Symbol::new(u16::try_from(place).ok()?, radix))
        };
        self.scrambler.load(text[kept..].bytes().filter_map(find));
        self.scrambler.scramble(0);
        let symbols = self.scrambler.symbols.iter();
        let masked = symbols.map(|symbol| char::from(alphabet[usize::from(symbol.value)]));
        Some(text[..kept].chars().chain(masked).collect())
    }
}
