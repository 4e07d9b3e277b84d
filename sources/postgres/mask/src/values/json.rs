//! Masks the strings and numbers of JSON, and those of its keys that are data.
//!
//! The layout stays, and `jsonb` has its keys in the server's order. So a value is read back as it was sent.

use serde::de::IgnoredAny;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

use super::{ValueMasker, forms, letters, numbers};
use crate::constants::print_jsonb;
use crate::rules::Rule;
use crate::shapes::CodeStyle;

/// The step of a path that stands for every key.
pub(crate) const ANY_KEY: &str = "*";

/// What is nested deeper becomes null.
const MAX_DEPTH: usize = 100;

/// The rules of a place in JSON, and of those below it. An array has the rules of its items.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct JsonMask {
    /// Without one, that of the place above counts, or else `scramble`.
    pub(crate) rule: Option<Rule>,
    /// Whether the keys of an object here are data, as in `{"ann": "editor"}`.
    pub(crate) is_map: bool,
    /// For a whole column with the rule `codes`.
    pub(crate) style: CodeStyle,
    members: BTreeMap<String, JsonMask>,
}

static NO_PATHS: JsonMask = JsonMask {
    rule: None,
    is_map: false,
    style: CodeStyle::ANY,
    members: BTreeMap::new(),
};

impl JsonMask {
    /// Returns the mask that has one rule for all places.
    pub(crate) fn of(rule: Rule) -> Self {
        Self {
            rule: Some(rule),
            ..Self::default()
        }
    }

    /// Returns the place of a path, and makes it if it is new.
    pub(crate) fn add_path<'a>(&mut self, steps: impl IntoIterator<Item = &'a str>) -> &mut Self {
        let steps = steps.into_iter();
        steps.fold(self, |place, step| {
            place.members.entry(step.to_owned()).or_default()
        })
    }

    /// Lets the paths with a wildcard also count below the keys that other paths name. Call it after the last path.
    pub(crate) fn spread_wildcards(&mut self) {
        if let Some(any) = self.members.get(ANY_KEY).cloned() {
            self.members
                .values_mut()
                .for_each(|member| member.fill_from(&any));
        }
        self.members.values_mut().for_each(Self::spread_wildcards);
    }

    fn fill_from(&mut self, other: &Self) {
        self.rule = self.rule.take().or_else(|| other.rule.clone());
        self.is_map |= other.is_map;
        for (key, member) in &other.members {
            self.add_path([key.as_str()]).fill_from(member);
        }
    }

    fn find_member(&self, key: &str) -> &Self {
        let member = self.members.get(key).or_else(|| self.members.get(ANY_KEY));
        member.unwrap_or(&NO_PATHS)
    }
}

/// Whether a text is an object or an array.
pub(crate) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// One pass over a valid document.
struct JsonWriter<'a> {
    masker: &'a mut ValueMasker,
    rest: &'a str,
    sorts_keys: bool,
    out: &'a mut Vec<u8>,
}

impl ValueMasker {
    pub(super) fn write_json(
        &mut self,
        json: &str,
        paths: &JsonMask,
        sorts_keys: bool,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let mut writer = JsonWriter {
            masker: self,
            rest: json,
            sorts_keys,
            out,
        };
        writer.write_value(paths, paths.rule.as_ref().unwrap_or(&Rule::Scramble), 0)?;
        writer.copy_while(u8::is_ascii_whitespace);
        Some(())
    }
}

impl<'a> JsonWriter<'a> {
    fn take(&mut self, length: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(length);
        taken
    }

    fn take_while(&mut self, test: impl Fn(&u8) -> bool) -> &'a str {
        self.take(self.rest.bytes().take_while(test).count())
    }

    fn copy_while(&mut self, test: impl Fn(&u8) -> bool) {
        let taken = self.take_while(test);
        self.out.extend(taken.as_bytes());
    }

    /// Copies up to the next item. Returns `false` if the `end` of the container came first.
    fn find_item(&mut self, end: char) -> bool {
        self.copy_while(|byte| byte.is_ascii_whitespace() || *byte == b',');
        let is_end = self.rest.starts_with(end);
        if is_end {
            self.copy_sign();
        }
        !is_end
    }

    fn copy_sign(&mut self) {
        let sign = self.take(1);
        self.out.extend(sign.as_bytes());
    }

    /// Takes a string, with its quotes.
    fn take_string(&mut self) -> Option<&'a str> {
        let mut bytes = self.rest.strip_prefix('"')?.bytes().enumerate();
        loop {
            match bytes.next()? {
                (place, b'"') => return Some(self.take(place + 2)),
                (_, b'\\') => drop(bytes.next()),
                _ => {}
            }
        }
    }

    fn take_value(&mut self) -> Option<&'a str> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        Some(self.take(values.byte_offset()))
    }

    fn write_value(&mut self, place: &JsonMask, above: &Rule, depth: usize) -> Option<()> {
        self.copy_while(u8::is_ascii_whitespace);
        let rule = if depth > MAX_DEPTH {
            &Rule::Null
        } else {
            place.rule.as_ref().unwrap_or(above)
        };
        match (self.rest.bytes().next()?, rule) {
            (b'n', _) | (_, Rule::Null) => {
                self.take_value()?;
                self.out.extend(b"null");
            }
            (first, Rule::Set(constant)) => {
                self.take_value()?;
                let parsed = if first == b'"' {
                    None
                } else {
                    serde_json::from_str(constant).ok()
                };
                let constant = parsed.unwrap_or_else(|| Value::from(constant.as_str()));
                self.out.extend(print_jsonb(&constant).as_bytes());
            }
            // The text at a kept path may have become an object, with anything in it.
            (b'{', Rule::Keep | Rule::Codes) => self.write_object(place, above, depth)?,
            (b'{', _) => self.write_object(place, rule, depth)?,
            (b'[', _) => {
                self.copy_sign();
                while self.find_item(']') {
                    self.write_value(place, above, depth + 1)?;
                }
            }
            (b't' | b'f', _) | (_, Rule::Keep) => {
                let value = self.take_value()?;
                self.out.extend(value.as_bytes());
            }
            (b'"', _) => {
                let quoted = self.take_string()?;
                self.write_string(&unquote(quoted), rule)?;
            }
            (first, _) => {
                self.copy_while(|byte| *byte == b'-');
                let digits =
                    self.take_while(|byte| byte.is_ascii_digit() || b".eE+-".contains(byte));
                let masked =
                    numbers::scramble_text(&mut self.masker.scrambler, digits, first == b'-')?;
                self.out.extend(masked.as_bytes());
            }
        }
        Some(())
    }

    fn write_string(&mut self, text: &str, rule: &Rule) -> Option<()> {
        self.out.push(b'"');
        let start = self.out.len();
        if *rule == Rule::Email {
            letters::write_address(&self.masker.scrambler, text, self.out);
        } else if *rule == Rule::Codes && CodeStyle::ANY.has(text) {
            self.out.extend(text.as_bytes());
        } else {
            self.masker.write_text(text, &NO_PATHS, self.out);
        }
        if self.out[start..]
            .iter()
            .any(|byte| *byte < b' ' || b"\"\\".contains(byte))
        {
            let masked = self.out.split_off(start);
            self.out.pop();
            return serde_json::to_writer(&mut *self.out, str::from_utf8(&masked).ok()?).ok();
        }
        self.out.push(b'"');
        Some(())
    }

    fn write_object(&mut self, place: &JsonMask, rule: &Rule, depth: usize) -> Option<()> {
        self.copy_sign();
        let start = self.out.len();
        let mut has_masked_key = false;
        // Where each member's key begins and ends, and where its value ends.
        let mut members = Vec::new();
        while self.find_item('}') {
            let begin = self.out.len() - start;
            let quoted = self.take_string()?;
            let key = unquote(quoted);
            if *rule != Rule::Keep && (place.is_map || forms::is_data(&key)) {
                has_masked_key = true;
                self.write_string(&key, &Rule::Scramble)?;
            } else {
                self.out.extend(quoted.as_bytes());
            }
            let middle = self.out.len() - start;
            self.copy_while(|byte| byte.is_ascii_whitespace() || *byte == b':');
            self.write_value(place.find_member(&key), rule, depth + 1)?;
            members.push([begin, middle, self.out.len() - start]);
        }
        if has_masked_key && self.sorts_keys {
            let written = String::from_utf8(self.out.split_off(start)).ok()?;
            let by_key = members.into_iter().map(|[begin, middle, end]| {
                let key = unquote(&written[begin..middle]);
                ((key.len(), key), &written[begin..end])
            });
            let sorted: Vec<&str> = by_key.collect::<BTreeMap<_, _>>().into_values().collect();
            self.out.extend(sorted.join(", ").as_bytes());
            self.out.push(b'}');
        }
        Some(())
    }
}

/// The type `json` accepts half of a surrogate pair, which is no text.
fn unquote(quoted: &str) -> Cow<'_, str> {
    if quoted.contains('\\') {
        serde_json::from_str::<String>(quoted)
            .unwrap_or_default()
            .into()
    } else {
        quoted[1..quoted.len() - 1].into()
    }
}
