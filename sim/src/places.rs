//! The names and addresses of hosts, sources and collections.

use holdfast_types::{Locality, MemberName, MemberRecord};

/// The source that is backed up.
pub(crate) const SOURCE: &str = "bank";
/// The restore target. It has the same number of members, in the same localities.
pub(crate) const SPARE: &str = "spare";
/// The log-based source.
pub(crate) const LOG_SOURCE: &str = "ledger";
/// The restore target for [`LOG_SOURCE`].
pub(crate) const LOG_SPARE: &str = "copies";
/// The collection for backups of the log-based source.
pub(crate) const LOG_COLLECTION: &str = "memory://archive";
/// The collection for backups.
pub(crate) const COLLECTION: &str = "memory://vault";
/// The collection for scheduled backups.
pub(crate) const TIMETABLE: &str = "memory://timetable";
/// The collection for scheduled backups of the log-based source.
pub(crate) const LOG_TIMETABLE: &str = "memory://diary";
/// The collections that are copied, each with its copy.
pub(crate) const COPIES: [(&str, &str); 2] = [
    (COLLECTION, "memory://vault2"),
    (LOG_COLLECTION, "memory://archive2"),
];
/// The possible localities.
pub(crate) const REGIONS: [&str; 4] = ["ap", "eu", "us", "sa"];
/// The possible zones of a locality. Each has one worker.
pub(crate) const ZONES: [&str; 2] = ["a", "b"];

/// Returns the registered address of a log-based server.
pub(crate) fn server_address(source: &str, region: &str) -> String {
    format!("postgres://holdfast@{source}-{region}:5432/postgres")
}

/// Returns a collection's store for one locality.
pub(crate) fn local_store(collection: &str, region: &str) -> String {
    format!("{collection}-{region}")
}

/// Whether `host` is a worker whose locality should not write data to the store `place`.
pub(crate) fn is_stray(tiers: &[&str], place: &str, host: &str) -> bool {
    let Some(region) = host
        .strip_prefix("work-")
        .and_then(|rest| rest.split('-').next())
    else {
        return false;
    };
    let of_place = place.rsplit_once('-').map(|(_, region)| region);
    of_place != tiers.contains(&region).then_some(region)
}

/// The host of the operators.
pub(crate) const USER: &str = "user";

const COORDINATOR_PORT: u16 = 7400;
const MEMBER_PORT: u16 = 7500;

/// The host of a coordinator.
pub(crate) fn coordinator(node: u64) -> String {
    format!("coord-{node}")
}

pub(crate) fn coordinator_address(node: u64) -> String {
    format!("{}:{COORDINATOR_PORT}", coordinator(node))
}

/// The addresses of the first `count` coordinators.
pub(crate) fn coordinator_addresses(count: u64) -> Vec<String> {
    (1..=count).map(coordinator_address).collect()
}

/// The host of a worker.
pub(crate) fn worker(region: &str, zone: &str) -> String {
    format!("work-{region}-{zone}")
}

/// The host of a member's application.
pub(crate) fn teller(region: &str) -> String {
    format!("teller-{region}")
}

/// The host of a source's member.
pub(crate) fn member(source: &str, region: &str) -> String {
    format!("{source}-{region}")
}

/// The address of a source's member.
pub(crate) fn member_address(source: &str, region: &str) -> String {
    format!("{}:{MEMBER_PORT}", member(source, region))
}

/// Parses a locality.
pub(crate) fn locality(text: &str) -> Locality {
    text.parse()
        .expect("the simulation's localities are well-formed")
}

/// Builds the registered record of a source's member.
pub(crate) fn member_record(source: &str, region: &str) -> MemberRecord {
    MemberRecord {
        name: region
            .parse::<MemberName>()
            .expect("the simulation's names are well-formed"),
        locality: locality(&format!("region={region}")),
        address: member_address(source, region),
        secret: None,
        replica: None,
        login: holdfast_types::LoginStrength::default(),
        limits: holdfast_types::MemberLimits::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_belongs_into_the_store_of_its_locality() {
        let tiers = ["eu", "us"];
        for (place, host, expected) in [
            ("vault", "work-ap-a", false),
            ("vault-eu", "work-eu-b", false),
            ("vault", "work-eu-b", true),
            ("vault-us", "work-eu-b", true),
            ("vault-eu", "work-ap-a", true),
            ("vault-eu", "coord-1", false),
        ] {
            assert_eq!(is_stray(&tiers, place, host), expected, "{place} {host}");
        }
        assert!(!is_stray(&[], "vault", "work-eu-a"));
    }
}
