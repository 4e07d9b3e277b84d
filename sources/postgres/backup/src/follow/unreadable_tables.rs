//! Notices the tables that the role can no longer read. Neither a layer nor a point has them.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::gaps::GapReport;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, LogGap, Target};
use std::collections::BTreeSet;

use crate::omissions::OmittedObjects;

/// The tables that have been unreadable, each with the reason. A layer that is still running may lack
/// one that can already be read again.
#[derive(Debug, Default)]
pub(super) struct UnreadableTables(BTreeSet<(String, String)>);

impl UnreadableTables {
    /// Puts the unreadable tables first among the gaps, and asks for a layer for those that can be
    /// read again.
    pub(super) async fn add_to(
        &mut self,
        gaps: &mut GapReport,
        session: &Session,
        target: &Target,
        base: &DatabaseCatalog,
    ) -> Result<(), Fault> {
        let omitted =
            OmittedObjects::find(session, target, &base.left_out.exclude, &base.facts.name).await?;
        let mut first = Vec::new();
        let mut now = BTreeSet::new();
        for finding in omitted.findings() {
            self.0
                .insert((finding.about.clone(), finding.message.clone()));
            if now.insert(&finding.about) {
                let reason =
                    LogGap::explain_unreadable(&finding.message, finding.remedy.as_deref());
                first.push((finding.about.clone(), reason));
            }
        }
        for (table, reason) in &self.0 {
            // Another reason, such as damage, would keep it out of the next layer too.
            if base.left_out.unread.get(table) == Some(reason) && !now.contains(table) {
                now.insert(table);
                first.push((table.clone(), "not in the last backup".to_owned()));
                gaps.needs_layer = true;
            }
        }
        gaps.objects.retain(|(name, _)| !now.contains(name));
        gaps.objects.splice(..0, first);
        Ok(())
    }
}
