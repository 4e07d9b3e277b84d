//! The targets of faults.

/// The hosts, grouped by the faults that apply to them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hosts {
    pub(crate) coordinators: Vec<String>,
    pub(crate) workers: Vec<String>,
    /// Members of sources.
    pub(crate) members: Vec<String>,
    /// All hosts whose links may be cut, including clients.
    pub(crate) all: Vec<String>,
    /// The hosts of each locality.
    pub(crate) regions: Vec<Vec<String>>,
}
