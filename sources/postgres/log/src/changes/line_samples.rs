//! Keeps one line of each form that the log has, so that a follower can tell whether a restore would
//! read them all.
//!
//! Catalogs do not show DDL that was made and reverted, but the lines in between do. A [`LineCheck`]
//! gives the samples to the [`Translator`] that a restore uses, so the two cannot disagree.

use bytes::Bytes;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::pgoutput::{Message, Relation, decode};
use holdfast_types::{Fault, fail_point};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{CarriedColumns, Event, Translator, begun_by};

/// The place of the relation's number in a message, other than a truncation.
const NUMBER: Range<usize> = 1..5;

/// The place of the first relation's number in a truncation.
const TRUNCATED_NUMBER: Range<usize> = 6..10;

/// A message's kind, and the byte that says whether it starts with an old row.
type LineForm = [u8; 2];

/// Stands for all lines that have the same description and form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineSample {
    /// The `Relation` message.
    description: Vec<u8>,
    /// The message of one change, whose values are empty.
    line: Vec<u8>,
    /// The commit of the first such line.
    pub first: WalPosition,
    /// The commit of the last one.
    pub last: WalPosition,
}

impl LineSample {
    pub fn decode_description(&self) -> Option<Relation> {
        match decode(Bytes::copy_from_slice(&self.description)) {
            Ok(Message::Relation(relation)) => Some(relation),
            _ => None,
        }
    }
}

/// At most one sample for each description and form.
#[derive(Debug, Clone, Default)]
pub struct LineSamples(BTreeMap<(Vec<u8>, LineForm), LineSample>);

impl LineSamples {
    pub fn add(&mut self, mut sample: LineSample) {
        let mut description = sample.description.clone();
        let relation = sample.decode_description();
        // Such a description gets another number in each session.
        if relation.is_some_and(|relation| relation.is_named()) {
            description.drain(NUMBER);
        }
        let key = (description, read_form(&sample.line));
        if let Some(known) = self.0.get(&key) {
            sample.first = sample.first.min(known.first);
            sample.last = sample.last.max(known.last);
        }
        self.0.insert(key, sample);
    }

    pub fn add_all(&mut self, samples: impl IntoIterator<Item = LineSample>) {
        for sample in samples {
            self.add(sample);
        }
    }

    pub fn list(&self) -> impl ExactSizeIterator<Item = &LineSample> {
        self.0.values()
    }

    pub fn forget_before(&mut self, position: WalPosition) {
        self.0.retain(|_, sample| sample.last >= position);
    }
}

/// Takes samples of stored messages.
#[derive(Debug, Default)]
pub struct LineSampler {
    commit: WalPosition,
    relations: BTreeMap<u32, SampledRelation>,
    /// The samples under descriptions that others have replaced.
    earlier: LineSamples,
}

/// A relation's present description, and the lines since.
#[derive(Debug)]
struct SampledRelation {
    description: Bytes,
    samples: BTreeMap<LineForm, LineSample>,
}

impl LineSampler {
    /// Takes the next message.
    ///
    /// # Errors
    /// `Corrupted` if the message is malformed.
    pub fn add(&mut self, message: &Bytes) -> Result<(), Fault> {
        match message.first() {
            Some(b'R') => self.describe(message),
            Some(b'I' | b'U' | b'D') => self.add_line(read_number(message, NUMBER)?, message),
            Some(b'T') => self.add_line(read_number(message, TRUNCATED_NUMBER)?, message),
            _ => {
                if let Some(begun) = begun_by(message)? {
                    self.commit = begun.commit;
                }
                Ok(())
            }
        }
    }

    fn describe(&mut self, message: &Bytes) -> Result<(), Fault> {
        let relation = SampledRelation {
            description: message.clone(),
            samples: BTreeMap::new(),
        };
        let number = read_number(message, NUMBER)?;
        if let Some(replaced) = self.relations.insert(number, relation) {
            self.earlier.add_all(replaced.samples.into_values());
        }
        Ok(())
    }

    fn add_line(&mut self, number: u32, message: &[u8]) -> Result<(), Fault> {
        let Some(relation) = self.relations.get_mut(&number) else {
            return Ok(());
        };
        let form = read_form(message);
        if let Some(sample) = relation.samples.get_mut(&form) {
            sample.last = self.commit;
            return Ok(());
        }
        let sample = LineSample {
            description: relation.description.to_vec(),
            line: empty_values(message).ok_or_else(cut_off)?,
            first: self.commit,
            last: self.commit,
        };
        relation.samples.insert(form, sample);
        Ok(())
    }

    pub fn finish(self) -> impl Iterator<Item = LineSample> {
        let relations = self.relations.into_values();
        let present = relations.flat_map(|relation| relation.samples.into_values());
        self.earlier.0.into_values().chain(present)
    }
}

fn read_number(message: &[u8], place: Range<usize>) -> Result<u32, Fault> {
    let number = message.get(place).and_then(<[u8]>::first_chunk::<4>);
    let number = number.ok_or_else(cut_off)?;
    Ok(u32::from_be_bytes(*number))
}

fn read_form(line: &[u8]) -> LineForm {
    [0, NUMBER.end].map(|place| line.get(place).copied().unwrap_or_default())
}

/// Copies a change, and leaves out the bytes of its values.
fn empty_values(message: &[u8]) -> Option<Vec<u8>> {
    if message.first() == Some(&b'T') {
        return Some(message.to_vec());
    }
    let (head, mut rest) = message.split_at_checked(NUMBER.end)?;
    let mut line = head.to_vec();
    while let Some((&[row_kind, high, low], cells)) = rest.split_first_chunk::<3>() {
        line.extend([row_kind, high, low]);
        rest = cells;
        for _ in 0..u16::from_be_bytes([high, low]) {
            let (&cell_kind, after_kind) = rest.split_first()?;
            line.push(cell_kind);
            rest = after_kind;
            if matches!(cell_kind, b't' | b'b') {
                let (length, value) = rest.split_first_chunk::<4>()?;
                line.extend(0u32.to_be_bytes());
                rest = value.get(u32::from_be_bytes(*length) as usize..)?;
            }
        }
    }
    Some(line)
}

fn cut_off() -> Fault {
    Fault::corrupted("a change is cut off")
}

/// How a restore would read the lines of some tables, from a position on.
#[derive(Debug, Clone, Default)]
pub struct LineCheck {
    start: WalPosition,
    layouts: BTreeMap<Oid, Arc<Layout>>,
    carried: BTreeMap<Oid, CarriedColumns>,
}

/// A sample of lines because of which a restore would refuse their table.
#[derive(Debug)]
pub struct Misfit<'a> {
    pub table: Oid,
    pub sample: &'a LineSample,
}

impl LineCheck {
    pub fn new(start: WalPosition) -> Self {
        Self {
            start,
            ..Self::default()
        }
    }

    /// Adds a table, or replaces how it is read.
    pub fn add(&mut self, layout: &Layout, carried: Option<CarriedColumns>) {
        self.layouts.insert(layout.oid, Arc::new(layout.clone()));
        match carried {
            Some(columns) => self.carried.insert(layout.oid, columns),
            None => self.carried.remove(&layout.oid),
        };
    }

    pub fn remove(&mut self, table: Oid) {
        self.layouts.remove(&table);
        self.carried.remove(&table);
    }

    pub fn find_misfits<'a>(&self, samples: &'a LineSamples) -> Vec<Misfit<'a>> {
        let mut misfits = Vec::new();
        if self.layouts.is_empty() || fail_point::is_active("trusts-lines") {
            return misfits;
        }
        let mut translator = Translator::inside_transaction(self.layouts.values().cloned());
        for (table, columns) in &self.carried {
            translator.carry(*table, columns.clone());
        }
        for sample in samples.list().filter(|sample| sample.last >= self.start) {
            if let Some(table) = find_refused_table(&mut translator, sample)
                && self.layouts.contains_key(&table)
            {
                misfits.push(Misfit { table, sample });
            }
        }
        misfits
    }
}

fn find_refused_table(translator: &mut Translator, sample: &LineSample) -> Option<Oid> {
    let description = sample.decode_description()?;
    let described = description.oid;
    let line = decode(Bytes::copy_from_slice(&sample.line)).ok()?;
    for message in [Message::Relation(description), line] {
        match translator.translate(message) {
            Ok(Some(Event::Reshaped { relation, .. })) => return Some(relation),
            Ok(_) => {}
            Err(_) => return Some(described),
        }
    }
    None
}
