//! The releases of PostgreSQL that a run needs.

use holdfast_postgres_testing::Release;

use super::event::Event;
use super::plan::Episode;

/// The first release, and the newest that the servers reach.
#[derive(Debug, Clone)]
pub(super) struct Releases {
    pub(super) first: Release,
    pub(super) newest: Release,
}

impl Releases {
    /// Installs the releases. That must happen before the test leaves the machine's network.
    pub(super) fn install(episodes: &[Episode]) -> Self {
        let first = Release::install("17.4").expect("PostgreSQL 17.4");
        let mut events = episodes.iter().flat_map(|episode| &episode.events);
        let newest = if events.any(|event| *event == Event::Upgrade) {
            Release::install("18.6").expect("PostgreSQL 18.6")
        } else {
            first.clone()
        };
        Self { first, newest }
    }
}
