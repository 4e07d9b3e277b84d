//! The scope of a layer: the members that it covers, and the objects that it leaves out.
//!
//! Retention compares scopes, and needs no key for that. The record of an encrypted layer therefore
//! has digests, and no names.

use holdfast_types::{Digest, Fault, LayerPath};
use std::fmt::Write;

use crate::layout;
use crate::store::CollectionStore;

/// The first line of a record.
const HEAD: &str = "holdfast-scope 1";

/// A member, an exclusion or an unreadable object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScopeItem {
    /// A salted digest of its description.
    pub id: Digest,
    /// Its description, in one line. The record of an encrypted layer has none.
    pub text: String,
}

impl ScopeItem {
    /// Returns whether a list has the same item, from whichever layer.
    #[must_use]
    pub fn is_among(&self, others: &[Self]) -> bool {
        let has_text = !self.text.is_empty();
        others
            .iter()
            .any(|other| other.id == self.id || has_text && other.text == self.text)
    }
}

/// The members that a layer covers, and the objects of its target that it lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LayerScope {
    /// A salted digest of its target. An incremental may have a narrower one than its full.
    pub target: Digest,
    /// Its members.
    pub members: Vec<ScopeItem>,
    /// The exclusions of its job. Those of a full apply to its whole chain.
    pub exclusions: Vec<ScopeItem>,
    /// The databases and tables that its job could not read.
    pub unreadable: Vec<ScopeItem>,
}

impl LayerScope {
    fn encode(&self, hides_names: bool) -> String {
        let mut text = format!("{HEAD}\ntarget {}\n", self.target);
        for (kind, items) in [
            ("member", &self.members),
            ("excluded", &self.exclusions),
            ("unreadable", &self.unreadable),
        ] {
            for item in items {
                let name = if hides_names { "" } else { &item.text };
                // Writing to a string cannot fail.
                let _ = writeln!(text, "{kind} {} {name}", item.id);
            }
        }
        text
    }

    fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        (lines.next()? == HEAD).then_some(())?;
        let mut scope = Self {
            target: lines.next()?.strip_prefix("target ")?.parse().ok()?,
            ..Self::default()
        };
        for line in lines {
            let (kind, item) = line.split_once(' ')?;
            let (id, text) = item.split_once(' ')?;
            let items = match kind {
                "member" => &mut scope.members,
                "excluded" => &mut scope.exclusions,
                "unreadable" => &mut scope.unreadable,
                _ => return None,
            };
            items.push(ScopeItem {
                id: id.parse().ok()?,
                text: text.to_owned(),
            });
        }
        Some(scope)
    }
}

impl CollectionStore {
    /// Records the scope of a committed layer.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_scope(&self, path: &LayerPath, scope: &LayerScope) -> Result<(), Fault> {
        let text = scope.encode(self.envelope().is_sealed());
        self.put_signed(&layout::scope(path), &text).await
    }

    /// Reads the scope of a layer. Returns `None` if its record is missing or damaged. Releases up
    /// to 0.3.0 wrote none.
    ///
    /// # Errors
    /// The store's error.
    pub async fn read_scope(&self, path: &LayerPath) -> Result<Option<LayerScope>, Fault> {
        let text = self.read_signed(&layout::scope(path)).await?;
        Ok(text.as_deref().and_then(LayerScope::decode))
    }
}
