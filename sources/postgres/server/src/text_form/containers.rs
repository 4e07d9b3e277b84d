//! The binary forms of arrays, records and ranges.

use bytes::{BufMut, BytesMut};
use std::borrow::Cow;
use std::sync::Arc;

use super::scalars::parse;
use super::{ServerValues, ValueType};

/// The length of a null.
const NULL: i32 = -1;

/// The flags of a range.
const EMPTY: u8 = 0x01;
const LOWER_INCLUSIVE: u8 = 0x02;
const UPPER_INCLUSIVE: u8 = 0x04;
const NO_LOWER: u8 = 0x08;
const NO_UPPER: u8 = 0x10;

/// Takes one item from the start of `rest`: quoted text, or all before a byte of `ends`. In quotes,
/// a quote or backslash is doubled or follows a backslash. Only a quoted item is owned.
fn take_item<'a>(rest: &mut &'a [u8], ends: &[u8]) -> Option<Cow<'a, [u8]>> {
    let Some(mut quoted) = rest.strip_prefix(b"\"") else {
        let end = rest.iter().position(|byte| ends.contains(byte))?;
        return rest.split_off(..end).map(Cow::Borrowed);
    };
    let mut item = Vec::new();
    loop {
        item.extend_from_slice(quoted.split_off(..memchr::memchr2(b'"', b'\\', quoted)?)?);
        match quoted {
            [b'\\', byte, after @ ..] | [b'"', byte @ b'"', after @ ..] => {
                item.push(*byte);
                quoted = after;
            }
            [_, after @ ..] => {
                *rest = after;
                return Some(Cow::Owned(item));
            }
            [] => return None,
        }
    }
}

/// Returns `None` for a null field of a record or an absent bound of a range. Both are printed as no text at all,
/// while an empty string is printed in quotes.
fn keep_present(item: Cow<'_, [u8]>) -> Option<Cow<'_, [u8]>> {
    match item {
        Cow::Borrowed([]) => None,
        present => Some(present),
    }
}

/// Converts an array such as `{{1,2},{3,NULL}}` or `[0:1]={a,b}`.
pub(super) fn put_array(
    element: &ValueType,
    text: &[u8],
    out: &mut BytesMut,
    server: &mut ServerValues,
) -> Option<()> {
    let (bounds, mut rest) = text.split_at(memchr::memchr(b'{', text)?);
    let nesting = rest.iter().take_while(|byte| **byte == b'{').count();
    let mut lengths = vec![0; if rest == b"{}" { 0 } else { nesting }];
    let mut elements = BytesMut::new();
    let mut depth = 0_usize;
    let mut has_null = false;
    while !lengths.is_empty()
        && let Some(&next) = rest.first()
    {
        match next {
            b'{' => {
                *lengths.get_mut(depth)? = 1;
                depth += 1;
            }
            b'}' => depth = depth.checked_sub(1)?,
            _ if next == element.delimiter => *lengths.get_mut(depth.checked_sub(1)?)? += 1,
            _ => {
                match take_item(&mut rest, &[element.delimiter, b'}'])? {
                    Cow::Borrowed(b"NULL") => {
                        has_null = true;
                        elements.put_i32(NULL);
                    }
                    item => element.put_value(&item, &mut elements, server)?,
                }
                continue;
            }
        }
        rest = &rest[1..];
    }
    out.put_u32(u32::try_from(lengths.len()).ok()?);
    out.put_u32(u32::from(has_null));
    out.put_u32(element.oid.0);
    let mut bounds = bounds
        .split(|byte| matches!(byte, b'[' | b':'))
        .skip(1)
        .step_by(2);
    for length in lengths {
        out.put_u32(length);
        out.put_i32(bounds.next().map_or(Some(1), parse)?);
    }
    out.put_slice(&elements);
    Some(())
}

/// Converts a record such as `(1,,"a b")`.
pub(super) fn put_record(
    fields: &[Arc<ValueType>],
    text: &[u8],
    out: &mut BytesMut,
    server: &mut ServerValues,
) -> Option<()> {
    let mut rest = text.strip_prefix(b"(")?;
    out.put_u32(u32::try_from(fields.len()).ok()?);
    for (place, field) in fields.iter().enumerate() {
        if place > 0 {
            rest = rest.strip_prefix(b",")?;
        }
        out.put_u32(field.oid.0);
        match keep_present(take_item(&mut rest, b",)")?) {
            Some(item) => field.put_value(&item, out, server)?,
            None => out.put_i32(NULL),
        }
    }
    (rest == b")").then_some(())
}

/// The flags of a range, and its lower and upper bound if present.
type RangeParts<'a> = (u8, [Option<Cow<'a, [u8]>>; 2]);

fn take_range<'a>(rest: &mut &'a [u8]) -> Option<RangeParts<'a>> {
    let is_closed = *rest.split_off_first()? == b'[';
    let lower = keep_present(take_item(rest, b",")?);
    *rest = rest.strip_prefix(b",")?;
    let upper = keep_present(take_item(rest, b")]")?);
    let flags = [
        (is_closed, LOWER_INCLUSIVE),
        (*rest.split_off_first()? == b']', UPPER_INCLUSIVE),
        (lower.is_none(), NO_LOWER),
        (upper.is_none(), NO_UPPER),
    ];
    let flags = flags.iter().filter(|(is_set, _)| *is_set);
    Some((flags.map(|(_, flag)| flag).sum(), [lower, upper]))
}

/// Converts a range such as `[1,5)`.
pub(super) fn put_range(
    bound: &ValueType,
    mut text: &[u8],
    out: &mut BytesMut,
    server: &mut ServerValues,
) -> Option<()> {
    let (flags, bounds) = match text {
        b"empty" => (EMPTY, [None, None]),
        _ => take_range(&mut text)?,
    };
    out.put_u8(flags);
    for text in bounds.iter().flatten() {
        bound.put_value(text, out, server)?;
    }
    Some(())
}

/// Converts a multirange such as `{[1,5),[7,9)}`.
pub(super) fn put_multirange(
    range: &ValueType,
    text: &[u8],
    out: &mut BytesMut,
    server: &mut ServerValues,
) -> Option<()> {
    let mut rest = text.strip_prefix(b"{")?.strip_suffix(b"}")?;
    let mut ranges = Vec::new();
    while !rest.is_empty() {
        let start = rest;
        take_range(&mut rest)?;
        ranges.push(&start[..start.len() - rest.len()]);
        rest = rest.strip_prefix(b",").unwrap_or(rest);
    }
    out.put_u32(u32::try_from(ranges.len()).ok()?);
    for text in ranges {
        range.put_value(text, out, server)?;
    }
    Some(())
}

/// Writes values as the text of an array.
pub(super) fn array_literal<'a>(
    values: impl Iterator<Item = &'a Vec<u8>>,
    delimiter: u8,
) -> Vec<u8> {
    let mut array = vec![b'{'];
    for value in values {
        if array.len() > 1 {
            array.push(delimiter);
        }
        array.push(b'"');
        for byte in value {
            if matches!(byte, b'"' | b'\\') {
                array.push(b'\\');
            }
            array.push(*byte);
        }
        array.push(b'"');
    }
    array.push(b'}');
    array
}
