//! Reads the addresses of a source's members, and chooses the network that reaches them.

use holdfast_env::Net;
use holdfast_postgres_local::server_address::ProcessEnvironment;
use holdfast_types::{Fault, SourceKind, name_server};
use std::sync::Arc;

use crate::args::{MemberAddress, RawAddress};
use crate::context::Context;
use crate::local_keys::net_with_local_keys;
use crate::roles;

/// Parses the named members, or the address of the only member. `password` applies to members that
/// have none of their own.
pub(crate) fn read_members(
    context: &Context,
    members: &[RawAddress],
    address: Option<&RawAddress>,
    password: Option<&RawAddress>,
) -> Result<Vec<MemberAddress>, Fault> {
    let password = password.and_then(RawAddress::secret);
    let password = password.as_ref();
    let members = members
        .iter()
        .map(|member| member.member(password, &ProcessEnvironment));
    let only = address.map(|address| address.only_member(password, &ProcessEnvironment));
    let members: Vec<MemberAddress> = members.chain(only).collect::<Result<_, _>>()?;
    for member in &members {
        for warning in &member.server.warnings {
            let warning = format!("{}: {warning}", name_server(member.name.as_str()));
            context.output.warning(&warning);
        }
    }
    Ok(members)
}

/// Returns the kind of a source, as given or else as inferred from the addresses. Fails if a
/// member's address is of another kind.
pub(crate) fn kind_of(
    declared: Option<&str>,
    members: &[MemberAddress],
) -> Result<SourceKind, Fault> {
    let declared = declared.map(str::parse::<SourceKind>).transpose()?;
    let first = members.first().map(|member| member.server.kind);
    let kind = declared.or(first).unwrap_or(SourceKind::Mvcc);
    let syntax = kind.descriptor().address;
    let differs = |member: &&MemberAddress| member.server.kind.descriptor().address != syntax;
    match members.iter().find(differs) {
        None => Ok(kind),
        Some(other) => Err(Fault::invalid(format!(
            "the source is of kind {kind}, but member {} has an address of kind {}",
            other.name, other.server.kind
        ))
        .hint("all members of a source must be of the same kind")),
    }
}

/// Returns the network on which this command reaches members.
pub(crate) async fn member_net(context: &Context) -> Result<Arc<dyn Net>, Fault> {
    let env = &context.env;
    if let Some(path) = &context.credentials.key_file {
        return roles::keyed_net(env, path).await;
    }
    Ok(net_with_local_keys(env))
}
