//! The AWS roles that the URIs of stores and key management services name.

use std::fmt;

/// A role to assume.
#[derive(Clone, PartialEq, Eq)]
pub struct AwsRole {
    /// Its Amazon Resource Name.
    pub arn: String,
    external_id: Option<String>,
}

impl fmt::Debug for AwsRole {
    /// Omits the external ID, which some users treat as a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Role({})", self.arn)
    }
}

impl AwsRole {
    /// Parses `ROLE[;external_id=ID][,ROLE…]`. Each role is assumed with the session of the
    /// previous one. Returns `None` if the text is malformed.
    #[must_use]
    pub fn parse_chain(text: &str) -> Option<Vec<Self>> {
        text.split(',').map(Self::parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(';').map(str::trim);
        let arn = parts.next().filter(|arn| !arn.is_empty())?.to_owned();
        let external_id = match parts.next() {
            None => None,
            Some(part) => {
                let id = part.strip_prefix("external_id=");
                Some(id.filter(|id| !id.is_empty())?.to_owned())
            }
        };
        parts.next().is_none().then_some(Self { arn, external_id })
    }

    /// Returns the value that the role's trust policy may demand.
    #[must_use]
    pub fn external_id(&self) -> Option<&str> {
        self.external_id.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chains_are_read_in_order() {
        let role = |arn: &str, id: Option<&str>| AwsRole {
            arn: arn.to_owned(),
            external_id: id.map(str::to_owned),
        };
        let cases = [
            ("a", vec![role("a", None)]),
            (
                "a;external_id=x,b",
                vec![role("a", Some("x")), role("b", None)],
            ),
            (
                "a, b;external_id=y=z",
                vec![role("a", None), role("b", Some("y=z"))],
            ),
        ];
        for (text, roles) in cases {
            assert_eq!(AwsRole::parse_chain(text).expect(text), roles);
        }
        for text in [
            "",
            ",",
            "a,",
            ";external_id=x",
            "a;id=x",
            "a;external_id=",
            "a;external_id=x;y",
            "a;external_id=x;external_id=y",
        ] {
            assert!(AwsRole::parse_chain(text).is_none(), "{text}");
        }
        assert!(!format!("{:?}", role("a", Some("hunter2"))).contains("hunter2"));
    }
}
