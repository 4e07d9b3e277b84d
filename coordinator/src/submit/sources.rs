//! Validation of source registrations.

use holdfast_ledger::Ledger;
use holdfast_node::ClusterKey;
use holdfast_proto::v1;
use holdfast_types::{
    AddressSyntax, ClusterId, Fault, LoginMethod, LoginStrength, MemberLimits, MemberName,
    MemberRecord, ReplicaRecord, SealedBytes, SourceKind, SourceName, SourceRecord, Timestamp,
};
use std::ops::RangeInclusive;

use super::server_address::ServerLogin;

/// The maximum number of members in a source.
const MAX_MEMBERS: usize = 4096;
/// The maximum length of a `host:port`.
const MAX_ADDRESS: usize = 512;
/// The maximum number of streams per worker and member.
const MAX_STREAMS: u64 = 64;
/// The minimum rate limit, in bytes per second. A slower backup would never finish.
const MIN_RATE: u64 = 64 << 10;
/// The minimum WAL budget, in bytes. A hold with less than a few segments would be dropped at once.
const MIN_WAL_BUDGET: u64 = 64 << 20;
/// The maximum length of a password, in bytes.
const MAX_PASSWORD: usize = 1024;

/// Parses a registration, or an update of `before`. Encrypts the passwords before anything is
/// proposed.
///
/// # Errors
/// `InvalidArgument`. It never quotes a password, or an address that may contain one.
pub(crate) fn read_source(
    request: v1::RegisterSourceRequest,
    before: Option<&SourceRecord>,
    key: &ClusterKey,
    now: Timestamp,
) -> Result<SourceRecord, Fault> {
    let name = request.name.parse()?;
    let kind: SourceKind = request.kind.parse()?;
    if !(1..=MAX_MEMBERS).contains(&request.members.len()) {
        return Err(Fault::invalid(format!(
            "source {name} has {} members, but the range is 1 to {MAX_MEMBERS}",
            request.members.len()
        )));
    }
    let known = before.map(|before| before.members.as_slice());
    let mut members = request
        .members
        .into_iter()
        .map(|member| read_member(member, kind, known.unwrap_or_default(), key))
        .collect::<Result<Vec<_>, _>>()?;
    members.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some([twice, _]) = members.array_windows::<2>().find(|[a, b]| a.name == b.name) {
        return Err(Fault::invalid(format!(
            "member {} of source {name} is named twice",
            twice.name
        )));
    }
    Ok(SourceRecord {
        name,
        kind,
        members,
        registered_at: now,
    })
}

fn read_member(
    wire: v1::Member,
    kind: SourceKind,
    known: &[MemberRecord],
    key: &ClusterKey,
) -> Result<MemberRecord, Fault> {
    let name: MemberName = wire.name.parse()?;
    let locality = wire
        .locality
        .parse()
        .map_err(|error| Fault::invalid(format!("member {name}: {error}")))?;
    let of_member = |fault: Fault| fault.context(format_args!("member {name}"));
    let before = known.iter().find(|member| member.name == name);
    let limits = limits(&wire, kind, before).map_err(of_member)?;
    let secret = match kind.descriptor().address {
        AddressSyntax::HostAndPort => {
            check_host_and_port(&name, &wire.address)?;
            check_no_password(&wire, kind).map_err(of_member)?;
            None
        }
        AddressSyntax::PostgresUrl => {
            let request = PasswordRequest {
                address: &wire.address,
                password: &wire.password,
                clears: wire.clear_password,
            };
            let stored =
                before.and_then(|member| Some((member.address.as_str(), member.secret.as_ref()?)));
            seal_password(&request, stored, key).map_err(of_member)?
        }
    };
    let known_replica = before.and_then(|member| member.replica.as_ref());
    let replica = read_replica(&wire, kind, known_replica, key)
        .map_err(|fault| fault.context(format_args!("the replica of member {name}")))?;
    let mut member = MemberRecord {
        name,
        locality,
        address: wire.address,
        secret,
        limits,
        replica,
        login: LoginStrength::default(),
    };
    keep_logins(&mut member, known);
    Ok(member)
}

/// Gives a member and its replica the logins that have worked for the same servers and roles among `known`.
pub(crate) fn keep_logins(member: &mut MemberRecord, known: &[MemberRecord]) {
    let Some(before) = known.iter().find(|before| before.name == member.name) else {
        return;
    };
    let replica = before.replica.iter();
    let replica = replica.map(|replica| (&replica.address, &replica.secret, replica.login));
    let earlier = replica.chain([(&before.address, &before.secret, before.login)]);
    let find_login = |address: &str, has_password: bool| {
        let server = ServerLogin::read(address).ok()?;
        let (_, secret, mut login) = earlier
            .clone()
            .find(|(address, ..)| ServerLogin::read(address).as_ref() == Ok(&server))?;
        // A token or a certificate takes the place of a password that is removed.
        if secret.is_some() && !has_password {
            login.method = LoginMethod::None;
        }
        Some(login)
    };
    member.login = find_login(&member.address, member.secret.is_some()).unwrap_or_default();
    if let Some(replica) = &mut member.replica {
        replica.login = find_login(&replica.address, replica.secret.is_some()).unwrap_or_default();
    }
}

/// Returns a member's replica. The replica stays unchanged unless the request gives a new or an
/// empty address.
fn read_replica(
    wire: &v1::Member,
    kind: SourceKind,
    before: Option<&ReplicaRecord>,
    key: &ClusterKey,
) -> Result<Option<ReplicaRecord>, Fault> {
    let known = before.map(|replica| replica.address.as_str());
    let address = wire.replica.as_deref().or(known).unwrap_or_default();
    if address.is_empty() {
        if wire.replica_password.is_empty() {
            return Ok(None);
        }
        return Err(Fault::invalid("it has a password, but no address"));
    }
    if kind.descriptor().address != AddressSyntax::PostgresUrl {
        return Err(Fault::invalid(format!("members of kind {kind} have none"))
            .hint("leave it out, or register a source of kind postgres"));
    }
    // A role has the same password on a replica. A stored password never goes to another server.
    let is_same_role = ServerLogin::read(address)?.has_role_of(&ServerLogin::read(&wire.address)?);
    let password = if wire.replica_password.is_empty() && is_same_role {
        &wire.password
    } else {
        &wire.replica_password
    };
    let request = PasswordRequest {
        address,
        password,
        clears: wire.clear_password,
    };
    let stored = known.zip(before.and_then(|replica| replica.secret.as_ref()));
    Ok(Some(ReplicaRecord {
        address: address.to_owned(),
        secret: seal_password(&request, stored, key)?,
        login: LoginStrength::default(),
    }))
}

/// Returns a member's backup limits. Limits that are not given keep their previous values.
fn limits(
    wire: &v1::Member,
    kind: SourceKind,
    before: Option<&MemberRecord>,
) -> Result<MemberLimits, Fault> {
    let is_any =
        wire.streams.is_some() || wire.bytes_per_second.is_some() || wire.wal_budget.is_some();
    if is_any && !kind.descriptor().has_member_limits {
        return Err(Fault::invalid(format!("members of kind {kind} have no limits: the store's own settings control its read rate and history"),
        )
        .hint("leave the limits out, or register a source of kind postgres"));
    }
    let before = before.map(|member| member.limits).unwrap_or_default();
    let streams = wire.streams.map(u64::from);
    let was = before.streams.map(u64::from);
    let streams = limit("streams", streams, was, 1..=MAX_STREAMS)?;
    Ok(MemberLimits {
        streams: streams.and_then(|streams| u32::try_from(streams).ok()),
        bytes_per_second: limit(
            "bytes per second",
            wire.bytes_per_second,
            before.bytes_per_second,
            MIN_RATE..=u64::MAX,
        )?,
        wal_budget: limit(
            "bytes of WAL that a hold may retain",
            wire.wal_budget,
            before.wal_budget,
            MIN_WAL_BUDGET..=u64::MAX,
        )?,
    })
}

/// Returns the given limit, or the previous one if none is given. 0 removes the limit.
fn limit(
    what: &str,
    given: Option<u64>,
    before: Option<u64>,
    legal: RangeInclusive<u64>,
) -> Result<Option<u64>, Fault> {
    match given {
        None => Ok(before),
        Some(0) => Ok(None),
        Some(value) if legal.contains(&value) => Ok(Some(value)),
        Some(value) => {
            let bounds = match *legal.end() {
                u64::MAX => format!("at least {}", legal.start()),
                max => format!("{} to {max}", legal.start()),
            };
            Err(Fault::invalid(format!(
                "{value} is not a valid limit of {what}: expected {bounds}"
            ))
            .hint("give 0 for the default"))
        }
    }
}

fn check_host_and_port(name: &MemberName, address: &str) -> Result<(), Fault> {
    let port = address
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty())
        .and_then(|(_, port)| port.parse::<u16>().ok())
        .filter(|port| *port > 0);
    // A connection string may contain a password.
    let is_string = address.contains("://");
    if port.is_some() && address.len() <= MAX_ADDRESS && !is_string {
        return Ok(());
    }
    let shown = if is_string || address.len() > MAX_ADDRESS {
        "the address".to_owned()
    } else {
        format!("address \"{}\"", address.escape_debug())
    };
    Err(Fault::invalid(format!(
        "{shown} of member {name} must be host:port"
    )))
}

fn check_no_password(wire: &v1::Member, kind: SourceKind) -> Result<(), Fault> {
    if wire.password.is_empty() && !wire.clear_password {
        return Ok(());
    }
    Err(
        Fault::invalid(format!("members of kind {kind} have no password"))
            .hint("leave it out, or register a source of kind postgres"),
    )
}

/// The fields of a request that concern the password of one address.
struct PasswordRequest<'a> {
    address: &'a str,
    /// Empty if none is given.
    password: &'a str,
    clears: bool,
}

/// Validates an address, and returns its encrypted password. If none is given, keeps the one that is
/// `stored` for an address with the same server and role, and refuses another.
fn seal_password(
    request: &PasswordRequest<'_>,
    stored: Option<(&str, &SealedBytes)>,
    key: &ClusterKey,
) -> Result<Option<SealedBytes>, Fault> {
    let login = ServerLogin::read(request.address)?;
    let password = request.password;
    if !password.is_empty() {
        if request.clears {
            return Err(Fault::invalid("cannot both set and clear the password"));
        }
        if password.len() > MAX_PASSWORD || password.contains('\0') {
            return Err(Fault::invalid(format!(
                "a password must have at most {MAX_PASSWORD} bytes, and no NUL character"
            )));
        }
        return Ok(Some(key.seal_secret(request.address, password)));
    }
    match stored {
        _ if request.clears => Ok(None),
        Some((address, sealed)) if address == request.address => Ok(Some(sealed.clone())),
        Some((address, sealed)) if ServerLogin::read(address).as_ref() == Ok(&login) => {
            let opened = key.open_secret(address, sealed)?;
            Ok(Some(key.seal_secret(request.address, &opened)))
        }
        Some(_) => Err(
            Fault::invalid("the stored password never goes to another server or role")
                .hint("give the password again, or use --clear-passwords if none is needed"),
        ),
        None => Ok(None),
    }
}

/// Converts a source to its API form.
pub(crate) fn source_view(source: &SourceRecord) -> v1::Source {
    v1::Source {
        moved: Vec::new(),
        lost_commits: Vec::new(),
        databases: Vec::new(),
        clock_differences: Vec::new(),
        stored_bytes: 0,
        name: source.name.to_string(),
        kind: source.kind.to_string(),
        members: source
            .members
            .iter()
            .map(|member| v1::Member {
                name: member.name.to_string(),
                locality: member.locality.to_string(),
                address: member.address.clone(),
                has_password: member.secret.is_some(),
                streams: member.limits.streams,
                bytes_per_second: member.limits.bytes_per_second,
                wal_budget: member.limits.wal_budget,
                replica: member
                    .replica
                    .as_ref()
                    .map(|replica| replica.address.clone()),
                ..v1::Member::default()
            })
            .collect(),
        collections: Vec::new(),
        registered: source.registered_at.to_string(),
        protection: Vec::new(),
    }
}

/// Returns the cluster's id and the record of a source.
pub(crate) fn identify(
    ledger: &Ledger,
    source: &SourceName,
) -> Result<(ClusterId, SourceRecord), Fault> {
    let cluster = ledger.cluster().ok_or_else(|| {
        Fault::precondition("the cluster is not initialised").hint("run `holdfast init` once")
    })?;
    let source = ledger.source(source).cloned().ok_or_else(|| {
        Fault::not_found(format!("there is no source named {source}"))
            .hint("list the sources with `holdfast source list`, or register it")
    })?;
    Ok((cluster, source))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_ledger::{Action, Command, encode_command};
    use holdfast_types::ErrorCode;
    use prost::Message;

    const CANARY: &str = "canary-5ecret";

    fn key() -> ClusterKey {
        ClusterKey::from_bytes(&[7; 32])
    }

    fn member(name: &str, address: &str) -> v1::Member {
        v1::Member {
            name: name.into(),
            locality: "region=eu".into(),
            address: address.into(),
            ..v1::Member::default()
        }
    }

    fn with_password(address: &str, password: &str) -> v1::Member {
        v1::Member {
            password: password.into(),
            ..member("a", address)
        }
    }

    fn request(kind: &str, members: Vec<v1::Member>) -> v1::RegisterSourceRequest {
        v1::RegisterSourceRequest {
            name: "bank".into(),
            kind: kind.into(),
            members,
        }
    }

    fn read(
        kind: &str,
        members: Vec<v1::Member>,
        before: Option<&SourceRecord>,
    ) -> Result<SourceRecord, Fault> {
        let now = Timestamp::from_millis(1);
        read_source(request(kind, members), before, &key(), now)
    }

    #[test]
    fn kinds_that_nobody_knows_are_not_registered() {
        let fault = read("oracle", vec![member("a", "h:1")], None).expect_err("unknown");
        assert_eq!(fault.code, ErrorCode::InvalidArgument, "{fault}");
        assert!(fault.hint.is_some(), "{fault}");
    }

    #[test]
    fn members_are_sorted_and_checked() {
        let members = vec![member("b", "h:1"), member("a", "[::1]:2")];
        let source = read("mvcc", members, None).expect("legal");
        let names: Vec<&str> = source.members.iter().map(|m| m.name.as_str()).collect();
        assert_eq!(names, ["a", "b"]);
        for (kind, members, text) in [
            ("mvcc", vec![], "0 members"),
            (
                "mvcc",
                vec![member("a", "h:1"), member("a", "h:2")],
                "named twice",
            ),
            ("mvcc", vec![member("a", "h")], "must be host:port"),
            ("mvcc", vec![member("a", ":1")], "must be host:port"),
            ("mvcc", vec![member("a", "h:0")], "must be host:port"),
            ("mvcc", vec![member("a", "h:99999")], "must be host:port"),
            ("mvcc", vec![member("a b", "h:1")], "not a legal name"),
            ("mvcc", vec![with_password("h:1", "x")], "have no password"),
            ("postgres", vec![], "0 members"),
            (
                "postgres",
                vec![member("a", "h:1")],
                "does not begin with postgres://",
            ),
        ] {
            let fault = read(kind, members, None).expect_err(text);
            assert!(fault.message.contains(text), "{fault}");
        }
    }

    #[test]
    fn a_password_is_seen_by_nobody_but_who_has_the_key() {
        let address = "postgres://app@db:5433/shop";
        let source = read("postgres", vec![with_password(address, CANARY)], None).expect("legal");
        let secret = source.members[0].secret.as_ref().expect("sealed");
        let opened = key().open_secret(address, secret).expect("opens");
        assert_eq!(opened.as_str(), CANARY);
        let view = source_view(&source);
        assert!(view.members[0].has_password && view.members[0].password.is_empty());
        let command = Command {
            call: None,
            at: Timestamp::from_millis(1),
            action: Action::RegisterSource {
                source: source.clone(),
            },
        };
        let everywhere = [
            encode_command(&command),
            format!("{command:?}").into_bytes(),
            view.encode_to_vec(),
            format!("{view:?}").into_bytes(),
            holdfast_proto::to_json(&source).to_vec(),
            format!("{:?}", with_password(address, CANARY)).into_bytes(),
        ];
        for bytes in everywhere {
            let mut windows = bytes.windows(CANARY.len());
            assert!(!windows.any(|window| window == CANARY.as_bytes()));
        }
    }

    #[test]
    fn errors_tell_no_password() {
        let both = v1::Member {
            clear_password: true,
            ..with_password("postgres://app@db/shop", CANARY)
        };
        let cases = [
            ("postgres", with_password("nowhere", CANARY)),
            (
                "postgres",
                member("a", &format!("postgres://app:{CANARY}@db/shop")),
            ),
            (
                "postgres",
                member("a", &format!("postgres://app@db/s?password={CANARY}")),
            ),
            (
                "mvcc",
                member("a", &format!("postgres://app:{CANARY}@db/shop")),
            ),
            ("mvcc", with_password("h:1", CANARY)),
            ("postgres", both),
            (
                "postgres",
                with_password("postgres://app@db/s", &CANARY.repeat(100)),
            ),
            (
                "postgres",
                with_password("postgres://app@db/s", &format!("{CANARY}\0")),
            ),
        ];
        for (kind, member) in cases {
            let fault = read(kind, vec![member], None).expect_err("wrong");
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(!fault.to_string().contains(CANARY), "{fault}");
        }
    }

    #[test]
    fn limits_are_within_bounds_and_stay_until_they_are_taken_away() {
        let address = "postgres://app@db:5433/shop";
        let limited = |streams, bytes_per_second, wal_budget| v1::Member {
            streams,
            bytes_per_second,
            wal_budget,
            ..member("a", address)
        };
        let given = limited(Some(2), Some(1 << 20), Some(1 << 30));
        let first = read("postgres", vec![given], None).expect("legal");
        let limits = MemberLimits {
            streams: Some(2),
            bytes_per_second: Some(1 << 20),
            wal_budget: Some(1 << 30),
        };
        assert_eq!(first.members[0].limits, limits);
        let view = source_view(&first);
        let shown = (view.members[0].streams, view.members[0].wal_budget);
        assert_eq!(shown, (Some(2), Some(1 << 30)));
        let next = |member| {
            read("postgres", vec![member], Some(&first)).map(|source| source.members[0].limits)
        };
        assert_eq!(next(member("a", address)), Ok(limits));
        let some = MemberLimits {
            streams: None,
            bytes_per_second: Some(1 << 21),
            ..limits
        };
        assert_eq!(next(limited(Some(0), Some(1 << 21), None)), Ok(some));
        for wrong in [
            limited(Some(65), None, None),
            limited(None, Some(1), None),
            limited(None, None, Some(1 << 20)),
        ] {
            let fault = next(wrong).expect_err("out of bounds");
            assert!(fault.message.contains("member a: "), "{fault}");
            assert!(fault.hint.is_some());
        }
        let mvcc = v1::Member {
            address: "h:1".into(),
            ..limited(Some(2), None, None)
        };
        let fault = read("mvcc", vec![mvcc], None).expect_err("not there");
        assert!(
            fault.message.contains("kind mvcc have no limits"),
            "{fault}"
        );
    }

    #[test]
    fn an_update_keeps_the_password_of_the_same_server_and_role_only() {
        let address = "postgres://app@db:5433/shop";
        let before = read("postgres", vec![with_password(address, CANARY)], None).expect("legal");
        let after = |member: v1::Member| {
            let source = read("postgres", vec![member], Some(&before)).expect("legal");
            let member = source.members.into_iter().next().expect("one");
            let sealed = member.secret.as_ref();
            sealed.map(|sealed| {
                key()
                    .open_secret(&member.address, sealed)
                    .expect("opens")
                    .to_string()
            })
        };
        let kept = Some(CANARY.to_owned());
        for same in [
            address,
            "postgres://app@db:5433/other?sslmode=require",
            "postgresql://app@DB:5433/shop",
        ] {
            assert_eq!(after(member("a", same)), kept, "{same}");
        }
        for other in [
            "postgres://app@evil:5433/shop",
            "postgres://app@db:5434/shop",
            "postgres://root@db:5433/shop",
            "postgres://app@db:5433/shop?host=evil",
            "postgres://app@db:5433/shop?hostaddr=10.0.0.66",
        ] {
            let refused = read("postgres", vec![member("a", other)], Some(&before));
            assert!(
                refused.is_err_and(|fault| fault.message.contains("stored password")),
                "{other}"
            );
        }
        assert_eq!(after(member("b", address)), None, "another member");
        assert_eq!(after(with_password(address, "new")), Some("new".to_owned()));
        let cleared = v1::Member {
            clear_password: true,
            ..member("a", address)
        };
        assert_eq!(after(cleared), None);
        // An unchanged registration gives an equal record, so nothing is proposed twice.
        let again = read("postgres", vec![member("a", address)], Some(&before));
        assert_eq!(again, Ok(before));
    }

    #[test]
    fn a_replica_stays_until_it_is_removed_and_gets_no_stored_password() {
        const PRIMARY: &str = "postgres://backup@db/shop";
        const REPLICA: &str = "postgres://backup@replica/shop";
        let register = |replica: Option<&str>, password: &str, before: Option<&SourceRecord>| {
            let member = v1::Member {
                replica: replica.map(str::to_owned),
                ..with_password(PRIMARY, password)
            };
            read("postgres", vec![member], before)
        };
        let first = register(Some(REPLICA), CANARY, None).expect("a source");
        let replica = first.members[0].replica.clone().expect("a replica");
        let sealed = replica.secret.as_ref().expect("a password");
        let opened = key().open_secret(REPLICA, sealed).expect("it opens");
        assert_eq!(opened.as_str(), CANARY);

        let update = |address| {
            let mut source = register(address, "", Some(&first)).expect("a source");
            source.members.remove(0).replica
        };
        assert_eq!(update(None), Some(replica));
        assert_eq!(update(Some("")), None);
        let moved = register(Some("postgres://backup@other/shop"), "", Some(&first));
        moved.expect_err("it needs the password again");

        let exposed = format!("postgres://backup:{CANARY}@replica/shop");
        let fault = register(Some(&exposed), "", None).expect_err("a password in an address");
        assert!(!fault.to_string().contains(CANARY), "{fault}");
    }
}
