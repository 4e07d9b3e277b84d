//! The encoding of a manifest: a fixed head, the fields in order, and a digest of all that.

use bytes::Bytes;
use holdfast_types::{
    ByteCount, ClusterId, Digest, Fault, JobId, LayerPath, Locality, ParentLayer, Position,
    Relation, RelationId, RowCount, SourceKind, TableName, Target, Tier, Window,
};
use std::collections::BTreeMap;

use super::{LayerRelation, LayerTotals, Manifest, ManifestMember, PartRef};
use crate::wire::{Decoder, Encoder, corrupted};

const MAGIC: &[u8; 8] = b"HFMANIF\n";
/// The newest version, which adds only PostgreSQL and its positions. Manifests of other sources are
/// still written as version 1, byte for byte, so that older builds can read them.
const VERSION: u16 = 2;
/// The flag of a manifest that ends with tiers.
const WITH_TIERS: u16 = 1;
/// The flag of a manifest that has recorded options after that.
const WITH_OPTIONS: u16 = 2;
const DIGEST_LENGTH: usize = 32;
const WHAT: &str = "a manifest";
/// The maximum length of a name, path or locality. The source chooses database and table names;
/// PostgreSQL allows 63 bytes.
const MAX_TEXT: usize = 4096;
/// The maximum length of a relation's definition.
const MAX_DEFINITION: usize = 16 << 20;

const TARGET_SOURCE: u8 = 1;
const TARGET_DATABASES: u8 = 2;
const TARGET_TABLES: u8 = 3;

impl Manifest {
    /// The maximum length of a manifest, in bytes: a few hundred thousand relations with their
    /// definitions.
    pub const MAX_LENGTH: u64 = 256 << 20;

    /// Encodes the manifest.
    ///
    /// # Errors
    /// `Unsupported` if the format cannot hold a field's kind, or the manifest is too large.
    /// `Internal` if a position is of the wrong kind for the source.
    pub fn encode(&self) -> Result<Bytes, Fault> {
        if let Some(stray) = self.stray_position() {
            return Err(Fault::internal(format!(
                "layer {} of a {} source has position {stray}",
                self.path, self.kind
            )));
        }
        let mut encoder = Encoder::default();
        let flag = |is_empty: bool, flag: u16| if is_empty { 0 } else { flag };
        let flags =
            flag(self.tiers.is_empty(), WITH_TIERS) | flag(self.options.is_empty(), WITH_OPTIONS);
        let kind = self.kind.descriptor();
        encoder.raw(MAGIC).u16(kind.manifest_version).u16(flags);
        encoder.raw(&self.cluster.0).u64(self.job.0);
        encoder.text(self.source.as_str()).u8(kind.manifest_code);
        write_path(&mut encoder, &self.path)?;
        encoder.option(self.parent.as_ref(), |encoder, parent| {
            write_path(encoder, &parent.path)?;
            encoder.digest(&parent.manifest).hlc(parent.end);
            Ok(())
        })?;
        write_target(&mut encoder, &self.target)?;
        encoder.list(&self.complete, write_text)?;
        encoder.hlc(self.end).flag(self.history);
        encoder.option(self.revision_start, |encoder, start| {
            encoder.hlc(start);
            Ok(())
        })?;
        encoder.list(&self.members, |encoder, member| {
            write_member(encoder, self.kind, member)
        })?;
        encoder
            .u64(self.totals.rows.0)
            .u64(self.totals.logical.0)
            .u64(self.totals.stored.0)
            .u64(self.totals.objects);
        encoder.list(&self.parts, |encoder, part| {
            encoder
                .text(&part.name)
                .u64(part.length.0)
                .digest(&part.digest)
                .u64(part.entries);
            Ok(())
        })?;
        self.write_tiers(&mut encoder)?;
        if !self.options.is_empty() {
            encoder.list(
                &self.options.iter().collect::<Vec<_>>(),
                |encoder, (name, value)| {
                    encoder.text(name).text(value);
                    Ok(())
                },
            )?;
        }
        let digest = Digest::of(&encoder.0);
        encoder.digest(&digest);
        if encoder.0.len() as u64 > Self::MAX_LENGTH {
            return Err(Fault::unsupported(format!(
                "the manifest of layer {} would be too large",
                self.path
            ))
            .hint("back up fewer relations at once"));
        }
        Ok(encoder.finish())
    }

    /// Reads a manifest and checks the digest that it ends with.
    ///
    /// # Errors
    /// `Corrupted`, or `Unsupported` if a newer version wrote it.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        if bytes.len() as u64 > Self::MAX_LENGTH {
            return Err(corrupted(WHAT, "it exceeds the size limit of a manifest"));
        }
        let Some((body, digest)) = bytes.split_last_chunk::<DIGEST_LENGTH>() else {
            return Err(corrupted(WHAT, "it is too short"));
        };
        let mut decoder = Decoder::new(body, WHAT);
        if decoder.raw(MAGIC.len())? != MAGIC {
            return Err(corrupted(WHAT, "its header is not recognised"));
        }
        if Digest::of(body).0 != *digest {
            return Err(corrupted(WHAT, "its digest does not match"));
        }
        let version = decoder.u16()?;
        let flags = decoder.u16()?;
        if !(1..=VERSION).contains(&version) || flags & !(WITH_TIERS | WITH_OPTIONS) != 0 {
            return Err(Fault::unsupported(format!(
                "a manifest has format version {version}, and this build reads up to {VERSION}"
            ))
            .hint("use the version of holdfast that wrote it, or a newer one"));
        }
        let mut manifest = read_fields(&mut decoder)?;
        if flags & WITH_TIERS != 0 {
            manifest.read_tiers(&mut decoder)?;
        }
        if flags & WITH_OPTIONS != 0 {
            manifest.options = read_options(&mut decoder)?;
        }
        decoder.end()?;
        if version != manifest.kind.descriptor().manifest_version {
            return Err(corrupted(
                WHAT,
                "its version does not match its kind of source",
            ));
        }
        if manifest.stray_position().is_some() {
            return Err(corrupted(
                WHAT,
                "its positions do not match its kind of source",
            ));
        }
        Ok(manifest)
    }

    /// Writes the tiers and each part's store number. Writes nothing if there are no tiers.
    fn write_tiers(&self, encoder: &mut Encoder) -> Result<(), Fault> {
        let tiers = u16::try_from(self.tiers.len()).unwrap_or(u16::MAX);
        if let Some(stray) = self.parts.iter().find(|part| part.store > tiers) {
            return Err(Fault::internal(format!(
                "part {} of layer {} is in store {}, but the highest store number is {tiers}",
                stray.name, self.path, stray.store
            )));
        }
        if self.tiers.is_empty() {
            return Ok(());
        }
        encoder.list(&self.tiers, |encoder, tier| {
            encoder.text(&tier.to_string());
            Ok(())
        })?;
        for part in &self.parts {
            encoder.u16(part.store);
        }
        Ok(())
    }

    fn read_tiers(&mut self, decoder: &mut Decoder<'_>) -> Result<(), Fault> {
        self.tiers = decoder.list(|decoder| decoder.parsed::<Tier>(MAX_TEXT))?;
        if self.tiers.is_empty() {
            return Err(decoder.damaged("it is marked as having tiers, but lists none"));
        }
        for part in &mut self.parts {
            part.store = decoder.u16()?;
            if usize::from(part.store) > self.tiers.len() {
                return Err(decoder.damaged("a part of its file list refers to an unknown store"));
            }
        }
        Ok(())
    }

    fn stray_position(&self) -> Option<Position> {
        let kind = self.kind.position_kind();
        let windows = self.members.iter().map(|member| &member.window);
        let relations = self.members.iter().flat_map(|member| &member.relations);
        windows
            .flat_map(|window| [window.after, Some(window.upto)])
            .chain(relations.flat_map(|held| {
                let relation = &held.relation;
                [Some(relation.created_at), relation.dropped_at]
            }))
            .flatten()
            .find(|position| position.kind() != kind)
    }
}

fn read_fields(decoder: &mut Decoder<'_>) -> Result<Manifest, Fault> {
    let cluster = ClusterId(decoder.array()?);
    let job = JobId(decoder.u64()?);
    let source = decoder.parsed(MAX_TEXT)?;
    let code = decoder.u8()?;
    let kind = SourceKind::ALL
        .into_iter()
        .find(|kind| kind.descriptor().manifest_code == code)
        .ok_or_else(|| decoder.damaged("its source is of an unknown kind"))?;
    Ok(Manifest {
        cluster,
        job,
        source,
        kind,
        path: read_path(decoder)?,
        parent: decoder.option(|decoder| {
            Ok(ParentLayer {
                path: read_path(decoder)?,
                manifest: decoder.digest()?,
                end: decoder.hlc()?,
            })
        })?,
        target: read_target(decoder)?,
        complete: decoder.list(read_text)?,
        end: decoder.hlc()?,
        history: decoder.flag()?,
        revision_start: decoder.option(Decoder::hlc)?,
        members: decoder.list(|decoder| read_member(decoder, kind))?,
        totals: LayerTotals {
            rows: RowCount(decoder.u64()?),
            logical: ByteCount(decoder.u64()?),
            stored: ByteCount(decoder.u64()?),
            objects: decoder.u64()?,
        },
        parts: decoder.list(|decoder| {
            Ok(PartRef {
                name: read_text(decoder)?,
                length: ByteCount(decoder.u64()?),
                digest: decoder.digest()?,
                entries: decoder.u64()?,
                store: 0,
            })
        })?,
        tiers: Vec::new(),
        options: BTreeMap::new(),
    })
}

/// Reads options of any name, so that a new option needs no new format.
fn read_options(decoder: &mut Decoder<'_>) -> Result<BTreeMap<String, String>, Fault> {
    let options = decoder.list(|decoder| {
        let name = read_text(decoder)?;
        Ok((name, decoder.text(MAX_DEFINITION)?.to_owned()))
    })?;
    if options.is_empty() || !options.is_sorted_by(|left, right| left.0 < right.0) {
        return Err(decoder.damaged("its options are missing or out of order"));
    }
    Ok(options.into_iter().collect())
}

#[expect(clippy::ptr_arg, reason = "lists of texts are lists of `String`")]
fn write_text(encoder: &mut Encoder, text: &String) -> Result<(), Fault> {
    encoder.text(text);
    Ok(())
}

fn read_text(decoder: &mut Decoder<'_>) -> Result<String, Fault> {
    decoder.text(MAX_TEXT).map(str::to_owned)
}

fn write_path(encoder: &mut Encoder, path: &LayerPath) -> Result<(), Fault> {
    encoder.text(&path.full);
    encoder.option(path.incremental.as_ref(), write_text)?;
    Ok(())
}

fn read_path(decoder: &mut Decoder<'_>) -> Result<LayerPath, Fault> {
    Ok(LayerPath {
        full: read_text(decoder)?,
        incremental: decoder.option(read_text)?,
    })
}

fn write_table(encoder: &mut Encoder, name: &TableName) -> Result<(), Fault> {
    encoder.text(&name.database).text(&name.table);
    Ok(())
}

fn read_table(decoder: &mut Decoder<'_>) -> Result<TableName, Fault> {
    Ok(TableName {
        database: read_text(decoder)?,
        table: read_text(decoder)?,
    })
}

pub(crate) fn write_relation(encoder: &mut Encoder, relation: &Relation) -> Result<(), Fault> {
    encoder.u64(relation.id.0);
    write_table(encoder, &relation.name)?;
    encoder.position(relation.created_at)?;
    encoder.option(relation.dropped_at, |encoder, at| {
        encoder.position(at).map(|_| ())
    })?;
    encoder.bytes(&relation.definition);
    Ok(())
}

pub(crate) fn read_relation(decoder: &mut Decoder<'_>) -> Result<Relation, Fault> {
    Ok(Relation {
        id: RelationId(decoder.u64()?),
        name: read_table(decoder)?,
        created_at: decoder.position()?,
        dropped_at: decoder.option(Decoder::position)?,
        definition: decoder.bytes(MAX_DEFINITION)?.to_vec(),
    })
}

fn write_target(encoder: &mut Encoder, target: &Target) -> Result<(), Fault> {
    match target {
        Target::Source => encoder.u8(TARGET_SOURCE),
        Target::Databases(names) => encoder.u8(TARGET_DATABASES).list(names, write_text)?,
        Target::Tables(names) => encoder.u8(TARGET_TABLES).list(names, write_table)?,
    };
    Ok(())
}

fn read_target(decoder: &mut Decoder<'_>) -> Result<Target, Fault> {
    match decoder.u8()? {
        TARGET_SOURCE => Ok(Target::Source),
        TARGET_DATABASES => decoder.list(read_text).map(Target::Databases),
        TARGET_TABLES => decoder.list(read_table).map(Target::Tables),
        _ => Err(decoder.damaged("its target is of an unknown kind")),
    }
}

/// Writes a member. Log positions carry no time, so version 2 stores the time next to them.
fn write_member(
    encoder: &mut Encoder,
    kind: SourceKind,
    member: &ManifestMember,
) -> Result<(), Fault> {
    encoder
        .text(member.name.as_str())
        .text(&member.locality.to_string());
    encoder.option(member.window.after, |encoder, after| {
        encoder.position(after).map(|_| ())
    })?;
    encoder
        .position(member.window.upto)?
        .flag(member.window.history);
    if kind.is_logged() {
        encoder.option(member.complete_until, |encoder, at| {
            encoder.hlc(at);
            Ok(())
        })?;
    }
    encoder.list(&member.relations, |encoder, held| {
        write_relation(encoder, &held.relation)?;
        encoder.flag(held.introduced);
        Ok(())
    })?;
    Ok(())
}

fn read_member(decoder: &mut Decoder<'_>, kind: SourceKind) -> Result<ManifestMember, Fault> {
    Ok(ManifestMember {
        name: decoder.parsed(MAX_TEXT)?,
        locality: decoder.parsed::<Locality>(MAX_TEXT)?,
        window: Window {
            after: decoder.option(Decoder::position)?,
            upto: decoder.position()?,
            history: decoder.flag()?,
        },
        complete_until: if kind.is_logged() {
            decoder.option(Decoder::hlc)?
        } else {
            None
        },
        relations: decoder.list(|decoder| {
            Ok(LayerRelation {
                relation: read_relation(decoder)?,
                introduced: decoder.flag()?,
            })
        })?,
    })
}
