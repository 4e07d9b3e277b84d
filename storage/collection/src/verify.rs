//! Verifies stored objects against their manifest.

use futures::{StreamExt, stream};
use holdfast_format::{CatalogFile, ManifestEntry, SpanFileReader, TupleFileReader};
use holdfast_types::{ByteCount, ErrorCode, Fault, Findings, LayerPath, ObjectKind, RowCount};

use crate::layers::data_key;
use crate::store::{CollectionStore, SMALL_AT_ONCE, SMALL_OBJECT, StoredObject, damaged};

/// The depth of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// Checks that each object exists and has the right length.
    Length,
    /// Also checks each digest, which reads every byte.
    Digest,
    /// Also decodes each object and checks its row count.
    Rows,
}

/// A damaged or missing object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Its key in the collection.
    pub object: String,
    /// What is wrong with it.
    pub fault: Fault,
}

/// The result of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VerifyReport {
    /// The number of objects checked.
    pub objects: u64,
    /// Stored bytes read.
    pub bytes: ByteCount,
    /// The rows in the objects. [`Depth::Rows`] counts them, and other depths take the number from
    /// the manifest.
    pub rows: u64,
    /// The first [`VerifyReport::MOST_NAMED`] damaged or missing objects, in the order of the list.
    pub damaged: Vec<Damage>,
    /// The total number of damaged or missing objects.
    pub damaged_objects: u64,
}

impl VerifyReport {
    /// The maximum number of damaged objects that are listed, as in CockroachDB. A longer list
    /// would not be more useful.
    pub const MOST_NAMED: usize = Findings::MOST_NAMED;

    /// Returns whether no damage was found.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.damaged_objects == 0
    }

    /// Returns the findings in human-readable form.
    #[must_use]
    pub fn findings(&self) -> Findings {
        let named = self.damaged.iter().map(|one| one.fault.message.clone());
        Findings {
            objects: self.damaged_objects,
            named: named.collect(),
        }
    }

    /// Records a damaged object.
    pub(crate) fn add(&mut self, damage: Damage) {
        self.damaged_objects += 1;
        if self.damaged.len() < Self::MOST_NAMED {
            self.damaged.push(damage);
        }
    }
}

impl CollectionStore {
    /// Verifies objects of a layer and adds the results to the report, continuing after damage. If all
    /// are small, they are read side by side.
    ///
    /// # Errors
    /// A store error other than damage or absence. The object is then not reported.
    pub async fn verify_objects(
        &self,
        path: &LayerPath,
        entries: &[ManifestEntry],
        depth: Depth,
        report: &mut VerifyReport,
    ) -> Result<(), Fault> {
        let are_small = entries
            .iter()
            .all(|entry| entry.object.length <= SMALL_OBJECT);
        let checks: Vec<_> = entries
            .iter()
            .map(|entry| Box::pin(self.verify_object(path, entry, depth)))
            .collect();
        let at_once = if are_small { SMALL_AT_ONCE } else { 1 };
        let mut checked = stream::iter(checks)
            .buffered(at_once)
            .zip(stream::iter(entries));
        while let Some((outcome, entry)) = checked.next().await {
            match outcome {
                Ok(()) => report.rows += entry.object.rows.0,
                Err(fault) if matches!(fault.code, ErrorCode::Corrupted | ErrorCode::NotFound) => {
                    report.add(Damage {
                        object: data_key(path, entry).to_string(),
                        fault,
                    });
                }
                Err(fault) => return Err(fault),
            }
            report.objects += 1;
            if depth > Depth::Length {
                report.bytes += entry.object.length;
            }
        }
        Ok(())
    }

    async fn verify_object(
        &self,
        path: &LayerPath,
        entry: &ManifestEntry,
        depth: Depth,
    ) -> Result<(), Fault> {
        let store = self.of_member(path, entry.member).await?;
        let at = data_key(path, entry);
        let object = &entry.object;
        let missing = || Fault::not_found(format!("object {at} is missing"));
        match depth {
            Depth::Length => match store.head(&at).await? {
                None => Err(missing()),
                Some(meta) if meta.size == object.length.0 => Ok(()),
                Some(meta) => Err(damaged(
                    &at,
                    &format!(
                        "it has {} bytes and should have {}",
                        meta.size, object.length.0
                    ),
                )),
            },
            Depth::Digest => {
                let expected = StoredObject {
                    length: object.length,
                    digest: object.digest,
                };
                let compared = store.compare(&at, expected).await;
                compared.map_err(|fault| match fault.code {
                    ErrorCode::NotFound => missing(),
                    _ => fault,
                })
            }
            Depth::Rows => {
                let bytes = match store.get_verified(path, object).await {
                    Err(fault) if fault.code == ErrorCode::NotFound => return Err(missing()),
                    other => other?,
                };
                let kind = object.kind();
                let check = move || match kind {
                    ObjectKind::Rows => {
                        SpanFileReader::check(&bytes).map(|found| (found.rows, found.logical))
                    }
                    ObjectKind::Tuples => {
                        TupleFileReader::check(&bytes).map(|found| (found.rows, found.logical))
                    }
                    ObjectKind::Catalog => CatalogFile::decode(&bytes)
                        .map(|content| (RowCount(0), ByteCount(content.len() as u64))),
                };
                let checked = self.env().blocking(check).await;
                let found = checked.map_err(|fault| fault.context(&at))?;
                if found == (object.rows, object.logical) {
                    Ok(())
                } else {
                    Err(damaged(&at, "its content does not match its manifest"))
                }
            }
        }
    }
}
