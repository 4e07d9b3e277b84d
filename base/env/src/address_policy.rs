//! The network addresses that stores and key management services may have.

use holdfast_types::Fault;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;
use std::sync::Arc;

/// Link-local networks, and the metadata services that cloud providers run outside them.
const METADATA_RANGES: [&str; 10] = [
    "169.254.0.0/16",
    "fe80::/10",
    // Alibaba Cloud
    "100.100.100.200",
    // Azure
    "168.63.129.16",
    // Oracle Cloud
    "192.0.0.192",
    "fd00:c1::a9fe:a9fe",
    // AWS
    "fd00:ec2::/32",
    // Google Cloud
    "fd20:ce::254",
    // Akamai
    "fd00:a9fe:a9fe::1",
    // Scaleway
    "fd00:42::42",
];

/// One IP address, or a network in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRange(IpNet);

impl FromStr for AddressRange {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let single = text.parse::<IpAddr>().map(IpNet::from);
        single.or_else(|_| text.parse()).map(Self).map_err(|_| {
            Fault::invalid(format!(
                "\"{}\" is not an IP address or range",
                text.escape_debug()
            ))
            .hint("write 169.254.10.1 or 169.254.10.0/24")
        })
    }
}

/// Decides which addresses a process connects to when a request names the endpoint. The default
/// refuses link-local and cloud metadata addresses.
#[derive(Debug, Clone)]
pub struct AddressPolicy {
    refused: Arc<[AddressRange]>,
    allowed: Arc<[AddressRange]>,
}

impl Default for AddressPolicy {
    fn default() -> Self {
        Self::refusing(METADATA_RANGES.iter().flat_map(|range| range.parse()))
    }
}

impl AddressPolicy {
    /// Refuses these ranges instead of the default ones.
    #[must_use]
    pub fn refusing(ranges: impl IntoIterator<Item = AddressRange>) -> Self {
        Self {
            refused: ranges.into_iter().collect(),
            allowed: Arc::default(),
        }
    }

    /// Makes an exception for these ranges.
    #[must_use]
    pub fn allowing(self, ranges: &[AddressRange]) -> Self {
        Self {
            allowed: ranges.into(),
            ..self
        }
    }

    /// Checks an address before a connection to it is opened.
    ///
    /// # Errors
    /// `FailedPrecondition` if the address is refused.
    pub fn check(&self, address: IpAddr) -> Result<(), Fault> {
        let forms = [address, embedded_ipv4(address).map_or(address, IpAddr::V4)];
        let is_in = |ranges: &[AddressRange]| {
            (ranges.iter()).any(|range| forms.iter().any(|form| range.0.contains(form)))
        };
        if !is_in(&self.refused) || is_in(&self.allowed) {
            return Ok(());
        }
        Err(Fault::precondition(format!(
            "the endpoint leads to {address}, a link-local or cloud metadata address"
        ))
        .hint(format!(
            "if the service really runs there, start every process with \
             --external-io-allow-address {address}"
        )))
    }
}

/// Returns the IPv4 address that the kernel or a gateway translates an IPv6 address to.
fn embedded_ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    let IpAddr::V6(address) = address else {
        return None;
    };
    match address.segments() {
        // Compatible, mapped and translated addresses, NAT64, and 6to4.
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, _, _, _, _, high, low]
        | [0x2002, high, low, ..] => Some((u32::from(high) << 16 | u32::from(low)).into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(policy: &AddressPolicy, address: &str) -> Result<(), Fault> {
        policy.check(address.parse().expect(address))
    }

    #[test]
    fn link_local_and_metadata_addresses_are_refused_in_every_form() {
        let policy = AddressPolicy::default();
        assert_eq!(policy.refused.len(), METADATA_RANGES.len());
        for address in [
            "169.254.0.0",
            "169.254.169.254",
            "169.254.255.255",
            "100.100.100.200",
            "168.63.129.16",
            "192.0.0.192",
            "fe80::1",
            "febf::1",
            "fd00:ec2::254",
            "fd00:ec2::23",
            "fd20:ce::254",
            "::ffff:169.254.169.254",
            "::ffff:0:a9fe:a9fe",
            "::169.254.169.254",
            "64:ff9b::100.100.100.200",
            "64:ff9b:1::a9fe:a9fe",
            "2002:a9fe:a9fe::1",
        ] {
            let fault = check(&policy, address).expect_err(address);
            let hint = fault.hint.expect("a hint");
            assert!(hint.contains("--external-io-allow-address"), "{hint}");
        }
    }

    #[test]
    fn private_and_public_addresses_are_allowed() {
        for address in [
            "127.0.0.1",
            "10.0.0.1",
            "169.253.255.255",
            "169.255.0.0",
            "100.100.100.201",
            "::1",
            "fd00::1",
            "2001:db8::a9fe:a9fe",
            "64:ff9b::192.0.2.1",
        ] {
            check(&AddressPolicy::default(), address).expect(address);
        }
    }

    #[test]
    fn an_exception_covers_only_its_range() {
        let ranges = ["169.254.10.0/24", "fe80::7"].map(|range| range.parse().expect(range));
        let policy = AddressPolicy::default().allowing(&ranges);
        for address in ["169.254.10.9", "::ffff:169.254.10.9", "fe80::7"] {
            check(&policy, address).expect(address);
        }
        for address in ["169.254.169.254", "fe80::8"] {
            check(&policy, address).expect_err(address);
        }
        for text in ["", "example.com", "10.0.0.0/33", "10.0.0.1:80"] {
            text.parse::<AddressRange>().expect_err(text);
        }
    }
}
