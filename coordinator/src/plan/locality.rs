//! Decides which workers may access a member's data.

use holdfast_types::Locality;

/// Returns whether a worker at `worker` may run a task of a member at `place`, for a job that is
/// confined to `execution`.
///
/// The worker must have every tier of the member, so that a locality's data is never accessed
/// elsewhere. An empty locality (a verification, or a member without one) matches every worker. The
/// ledger does not check localities when it grants a lease, so the leader must apply this rule.
#[must_use]
pub(crate) fn may_run(worker: &Locality, place: &Locality, execution: &Locality) -> bool {
    worker.contains(execution) && worker.contains(place)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Locality {
        text.parse().expect("a legal locality")
    }

    #[test]
    fn the_rule_as_a_table() {
        let cases = [
            // worker, member, execution, expected
            ("", "", "", true),
            ("region=eu,zone=b", "region=eu", "", true),
            ("region=eu", "region=eu,zone=b", "", false),
            ("region=us", "region=eu", "", false),
            ("region=eu,zone=a", "region=eu", "zone=b", false),
            ("region=us", "", "region=us", true),
            ("", "region=eu", "", false),
        ];
        for (worker, place, execution, expected) in cases {
            assert_eq!(
                may_run(&at(worker), &at(place), &at(execution)),
                expected,
                "worker \"{worker}\", member \"{place}\", execution \"{execution}\""
            );
        }
    }
}
