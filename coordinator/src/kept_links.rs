//! Finds the links that a source keeps for its requests about one customer.
//!
//! Its schedules have them, and each backup records them. So a command without the cluster finds them too.

use holdfast_format::Chain;

use crate::core::Core;

/// The name of the option in a manifest.
pub(crate) const OPTION: &str = "link_file";

/// Returns the file of links of a chain's source. It is empty if there is none.
pub(crate) fn find(core: &Core, chain: &Chain) -> String {
    let manifests = || chain.layers().map(|layer| &layer.manifest);
    let scheduled = core.replica.read(|ledger| {
        let templates = ledger.schedules().map(|schedule| &schedule.template);
        let own = templates.filter(|own| manifests().any(|layer| layer.source == own.source));
        own.map(|own| &own.options.link_file)
            .max_by_key(|file| file.len())
            .cloned()
    });
    let recorded = || {
        manifests()
            .rev()
            .find_map(|layer| layer.options.get(OPTION))
            .cloned()
    };
    scheduled.or_else(recorded).unwrap_or_default()
}
