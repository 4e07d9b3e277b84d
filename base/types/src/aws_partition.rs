//! Maps AWS regions to their domains.

/// The region prefix and domain of each AWS partition other than the commercial one.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
];

/// Returns the domain of AWS's services in a region, such as `amazonaws.com`.
#[must_use]
pub fn aws_domain(region: &str) -> &'static str {
    let found = PARTITIONS
        .iter()
        .find(|(start, _)| region.starts_with(start));
    found.map_or("amazonaws.com", |(_, domain)| domain)
}

#[cfg(test)]
mod tests {
    use super::aws_domain;

    #[test]
    fn china_and_sovereign_clouds_have_domains_of_their_own() {
        assert_eq!(aws_domain("eu-west-1"), "amazonaws.com");
        assert_eq!(aws_domain("us-gov-west-1"), "amazonaws.com");
        assert_eq!(aws_domain("cn-north-1"), "amazonaws.com.cn");
        assert_eq!(aws_domain("eusc-de-east-1"), "amazonaws.eu");
    }
}
