//! Decides whether a restore test has a limit. Its workers know the sizes, and choose the rows.

use holdfast_ledger::{Ledger, RestoreTestRecord};
use holdfast_types::{BackupTemplate, TestSample};

use crate::core::Core;
use crate::submit::is_same_server;

/// Returns the sample of the next test, or `None` if that has no limit.
pub(super) fn choose_sample(
    core: &Core,
    test: &RestoreTestRecord,
    template: &BackupTemplate,
    is_private: bool,
) -> Option<TestSample> {
    let limit_mib = template.options.prove_limit_mib;
    if is_private {
        return Some(TestSample::for_private_server(limit_mib, test.next_turn()));
    }
    let is_on_source = core
        .replica
        .read(|ledger| is_on_source(ledger, test, template));
    TestSample::choose(limit_mib, is_on_source, test.next_turn())
}

/// Returns whether the test restores onto a PostgreSQL server that the schedule backs up, under any source's name.
fn is_on_source(ledger: &Ledger, test: &RestoreTestRecord, template: &BackupTemplate) -> bool {
    let list_members = |name| {
        ledger
            .source(name)
            .into_iter()
            .flat_map(|source| &source.members)
    };
    let into = test.into.as_ref().unwrap_or(&template.source);
    list_members(into).any(|scratch| {
        list_members(&template.source)
            .any(|member| is_same_server(&member.address, &scratch.address))
    })
}
