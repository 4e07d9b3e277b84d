//! Members on the command line.

use holdfast_client::v1;
use holdfast_postgres_local::server_address::{
    Environment, ProcessEnvironment, ServerAddress, ServerList, connection_string,
    is_server_address, resolve, translate_address,
};
use holdfast_types::{Fault, Locality, MemberName, Secret};
use std::fmt;

pub use holdfast_types::ONLY_MEMBER;

/// The hint that shows the syntax of a member.
const FORM: &str = "write NAME=HOST:PORT[@LOCALITY], NAME=postgres://ROLE@HOST[:PORT]/DATABASE[@LOCALITY], or NAME=\"host=HOST user=ROLE\"";

/// What a command says about a member's replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ReplicaChoice {
    /// A registered member keeps its replica.
    #[default]
    Keep,
    Remove,
    Use(Box<ServerAddress>),
}

impl ReplicaChoice {
    /// Parses the value of `--replica`: an address, or `none`. `password` applies if the address has
    /// none.
    pub fn read(given: Option<&RawAddress>, password: Option<&RawAddress>) -> Result<Self, Fault> {
        let text = match given.map(RawAddress::expose) {
            None => return Ok(Self::Keep),
            Some("none") => return Ok(Self::Remove),
            Some(text) => text,
        };
        let password = password.and_then(RawAddress::secret);
        let server = resolve(text, password.as_ref(), &ProcessEnvironment)
            .and_then(ServerList::single)
            .map_err(|fault| fault.context("--replica"))?;
        Ok(Self::Use(Box::new(server.with_absolute_paths())))
    }

    /// Writes the choice into a member of a request.
    pub fn apply_to(&self, member: &mut v1::Member) {
        match self {
            Self::Keep => {}
            Self::Remove => member.replica = Some(String::new()),
            Self::Use(server) => {
                member.replica = Some(server.address.clone());
                let password = server.password.as_ref().map(Secret::expose);
                member.replica_password = password.unwrap_or_default().to_owned();
            }
        }
    }
}

/// A member on the command line: `NAME=ADDRESS[@LOCALITY]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberAddress {
    pub name: MemberName,
    pub server: ServerAddress,
    pub locality: Locality,
}

impl MemberAddress {
    /// Creates a member without a locality.
    pub fn nowhere(name: MemberName, server: ServerAddress) -> Self {
        Self {
            name,
            server,
            locality: Locality::default(),
        }
    }

    /// Converts the member to its protocol form.
    pub fn wire(&self) -> v1::Member {
        let password = self.server.password.as_ref();
        v1::Member {
            name: self.name.to_string(),
            locality: self.locality.to_string(),
            address: self.server.address.clone(),
            password: password
                .map(|secret| secret.expose().to_owned())
                .unwrap_or_default(),
            ..v1::Member::default()
        }
    }
}

/// An unparsed connection string argument. It may contain a password, so it is never printed, and
/// is parsed only where errors do not echo it.
#[derive(Clone, PartialEq, Eq)]
pub struct RawAddress(String);

impl From<String> for RawAddress {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for RawAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unread(…)")
    }
}

impl RawAddress {
    /// Parses a member, `NAME=ADDRESS[@LOCALITY]`. `password` applies to a PostgreSQL server whose
    /// address has none.
    pub fn member(
        &self,
        password: Option<&Secret>,
        environment: &dyn Environment,
    ) -> Result<MemberAddress, Fault> {
        let (name, rest) = self
            .0
            .split_once('=')
            .filter(|(name, _)| !name.contains("://"))
            .ok_or_else(|| malformed("a member has no name"))?;
        read_member(MemberName::new(name)?, rest, password, environment)
    }

    /// Parses the only member of a source: `ADDRESS[@LOCALITY]`.
    pub(crate) fn only_member(
        &self,
        password: Option<&Secret>,
        environment: &dyn Environment,
    ) -> Result<MemberAddress, Fault> {
        let name = MemberName::new(ONLY_MEMBER)?;
        read_member(name, &self.0, password, environment)
    }

    /// Returns the raw text, for passing on.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns the text as a password, or `None` if it is empty.
    pub fn secret(&self) -> Option<Secret> {
        (!self.0.is_empty()).then(|| Secret::new(self.0.as_str()))
    }
}

fn read_member(
    name: MemberName,
    text: &str,
    password: Option<&Secret>,
    environment: &dyn Environment,
) -> Result<MemberAddress, Fault> {
    let (address, locality) = split_locality(text);
    let server = match TypedAddressForm::of(address) {
        TypedAddressForm::HostAndPort => mvcc(address),
        TypedAddressForm::Url | TypedAddressForm::Pairs => {
            resolve(address, password, environment).and_then(ServerList::single)
        }
    };
    Ok(MemberAddress {
        server: server.map_err(|fault| fault.context(format_args!("member {name}")))?,
        locality: locality
            .parse()
            .map_err(|error| Fault::invalid(format!("locality of member {name}: {error}")))?,
        name,
    })
}

fn malformed(what: &str) -> Fault {
    Fault::invalid(what).hint(FORM)
}

/// The syntax of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TypedAddressForm {
    /// `HOST:PORT`: a member of the embedded store.
    HostAndPort,
    /// `postgres://…`
    Url,
    /// `host=… user=…`
    Pairs,
}

impl TypedAddressForm {
    fn of(text: &str) -> Self {
        match (
            is_server_address(text),
            connection_string::is_url(&translate_address(text)),
        ) {
            (true, true) => Self::Url,
            (true, false) => Self::Pairs,
            (false, _) => Self::HostAndPort,
        }
    }
}

/// Splits `text` at its last `@` into address and locality. The `@` is part of the connection
/// string instead if the text after it has no `=`, has a character that is invalid in a locality,
/// or belongs to a password.
fn split_locality(text: &str) -> (&str, &str) {
    let Some((address, locality)) = text.rsplit_once('@') else {
        return (text, "");
    };
    let is_locality = match TypedAddressForm::of(text) {
        TypedAddressForm::HostAndPort => true,
        TypedAddressForm::Url => {
            locality.is_empty()
                || (locality.contains('=') && !locality.contains(['/', '?', ':', '&']))
        }
        TypedAddressForm::Pairs => {
            let password =
                |text: &str| Some(connection_string::parse(text).ok()?.remove("password"));
            locality.contains('=')
                && !locality.contains([' ', '\t', '\n', '\'', '\\', '/', ':', ';'])
                && password(text).is_none_or(|whole| Some(whole) == password(address))
        }
    };
    if is_locality {
        (address, locality)
    } else {
        (text, "")
    }
}

fn mvcc(address: &str) -> Result<ServerAddress, Fault> {
    // Text with whitespace is a connection string that lacks a member name, and may contain a
    // password.
    if !address.contains(':') || address.contains("://") || address.contains(char::is_whitespace) {
        return Err(malformed("the address is not HOST:PORT"));
    }
    Ok(ServerAddress::mvcc(address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_local::server_address::TestEnvironment;
    use holdfast_types::ErrorCode;

    fn member(text: &str) -> Result<MemberAddress, Fault> {
        RawAddress(text.to_owned()).member(None, &TestEnvironment::default())
    }

    #[test]
    fn the_only_member_needs_no_name() {
        let read = |text: &str| {
            let address = RawAddress(text.to_owned());
            address.only_member(None, &TestEnvironment::default())
        };
        for text in [
            "postgres://u@h/d@region=eu",
            "host=h user=u dbname=d@region=eu",
        ] {
            let member = read(text).expect(text);
            assert_eq!(member.name.as_str(), ONLY_MEMBER);
            assert_eq!(member.server.address, "postgres://u@h/d");
            assert_eq!(member.locality.to_string(), "region=eu");
        }
        assert!(read("h").is_err());
    }

    #[test]
    fn members_carry_their_locality() {
        let read = |text: &str| {
            let member = member(text).expect(text);
            (member.server.address, member.locality.to_string())
        };
        assert_eq!(
            read("m1=a:1@region=eu,zone=b"),
            ("a:1".to_owned(), "region=eu,zone=b".to_owned())
        );
        assert_eq!(read("m2=b:1"), ("b:1".to_owned(), String::new()));
        for (text, address, locality) in [
            ("postgres://u@h/d", "postgres://u@h/d", ""),
            ("postgres://u:s3cret@h:5/d", "postgres://u@h:5/d", ""),
            (
                "postgres://u:s3@cret@h/d?sslmode=require&password=s3cret@region=eu,zone=b",
                "postgres://u@h/d?sslmode=require",
                "region=eu,zone=b",
            ),
            (
                "postgres://u@h?sslmode=require",
                "postgres://u@h/?sslmode=require",
                "",
            ),
            (
                "postgresql://u@/d?host=/run/pg&user=x",
                "postgresql://u@/d?host=/run/pg&user=x",
                "",
            ),
            ("host=h user=u", "postgres://u@h", ""),
            (
                "host=h user=al@ice dbname='a@b=c'",
                "postgres://al%40ice@h/a%40b%3Dc",
                "",
            ),
            (
                "host = h user=u password=s3cret sslmode=require@region=eu,zone=b",
                "postgres://u@h/?sslmode=require",
                "region=eu,zone=b",
            ),
            ("host=h user=u @region=eu", "postgres://u@h", "region=eu"),
            (
                "host=h user=u password=s3@cret=s3cret",
                "postgres://u@h",
                "",
            ),
        ] {
            let read = read(&format!("m={text}"));
            assert_eq!(read, (address.to_owned(), locality.to_owned()));
            let settings = connection_string::parse(address).expect("legal");
            assert!(!settings.contains_key("password"));
        }
    }

    #[test]
    fn passwords_are_taken_out_and_never_shown() {
        let read = member("m=postgres://u:s3%3Acret@h/d").expect("legal");
        let password = read.server.password.as_ref().map(Secret::expose);
        assert_eq!(password, Some("s3:cret"));
        assert!(!format!("{read:?}").contains("cret"));
        for wrong in [
            "postgres://u:s3cret@h/d",
            "m=postgres://u:s3cret@h:x/d",
            "m=postgres://u:s3cret@h/d?what=1",
            "m=postgres://:s3cret@h/d",
            "m=http://u:s3cret@h",
            "=postgres://u:s3cret@h/d",
            "m=s3cret",
            "m=a:1@s3cret",
            "m=postgres://u:s3cret@h,i/d",
            "m=host=h user=u password='s3cret@h",
            "host=h user=u password=s3cret@h",
            "host=h user=u password=s3cret:1",
        ] {
            let fault = member(wrong).expect_err(wrong);
            assert_eq!(fault.code, ErrorCode::InvalidArgument, "{wrong}");
            let is_password = wrong.contains("s3cret@h");
            assert!(
                !is_password || !fault.to_string().contains("s3cret"),
                "{fault}"
            );
            assert!(!format!("{:?}", RawAddress(wrong.to_owned())).contains("s3cret"));
        }
    }
}
