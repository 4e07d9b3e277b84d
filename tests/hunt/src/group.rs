//! Groups, the independent parts of a script.
//!
//! A group is a few tables with their types and other objects, in schemas whose names begin with the
//! group's prefix, such as `g12_`. No statement names two groups. So the text of a statement or of an
//! error tells which group it concerns, and any group can be left out of a script.

use std::collections::BTreeSet;
use std::fmt;

/// The number of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group(pub(crate) u32);

impl Group {
    /// Returns the first group that a text names.
    pub(crate) fn named_in(text: &str) -> Option<Self> {
        Self::find(text).next().map(|(_, group)| group)
    }

    /// Returns all groups that a text names.
    pub(crate) fn all_named_in(text: &str) -> BTreeSet<Self> {
        Self::find(text).map(|(_, group)| group).collect()
    }

    /// Returns each prefix in a text, with its offset.
    pub(crate) fn find(text: &str) -> impl Iterator<Item = (usize, Self)> {
        text.match_indices('g').filter_map(|(offset, _)| {
            if text[..offset].ends_with(char::is_alphanumeric) {
                return None;
            }
            let rest = &text[offset + 1..];
            let after = rest.trim_start_matches(|character: char| character.is_ascii_digit());
            let number = rest[..rest.len() - after.len()].parse().ok()?;
            after.starts_with('_').then_some((offset, Self(number)))
        })
    }

    /// Returns a statement of this group as one of `other`.
    pub(crate) fn move_to(self, other: Self, statement: &str) -> String {
        statement.replace(&self.to_string(), &other.to_string())
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}_", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_prefix_names_a_group() {
        let text = r#"pg_temp log1_a g_1 g7 "g12_A b".t shop.g3_c"#;
        assert_eq!(Group::named_in(text), Some(Group(12)));
        assert_eq!(Group::all_named_in(text), [Group(3), Group(12)].into());
    }
}
