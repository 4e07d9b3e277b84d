//! Opens the addresses of collections as the ledger stores them: sealed, and through connections.

use holdfast_collection::{CollectionUri, Location, Reference};
use holdfast_ledger::Ledger;
use holdfast_node::ClusterKey;
use holdfast_types::{CollectionAccess, Fault, JobSpec};

/// Returns the store that a reference currently resolves to.
pub(crate) fn resolve(
    ledger: &Ledger,
    key: &ClusterKey,
    reference: &Reference,
) -> Result<CollectionUri, Fault> {
    let external = match reference {
        Reference::Store(uri) => return Ok(uri.clone()),
        Reference::External(external) => external,
    };
    let name = &external.connection;
    let record = ledger.connection(name).ok_or_else(|| {
        Fault::not_found(format!("there is no connection {name}"))
            .hint("list the connections with `holdfast connection show`")
    })?;
    let opened = key.open_secret(name.as_str(), &record.sealed)?;
    external.resolve(&opened)
}

/// Returns a collection's URIs as they were written, the default store first, for use in a new
/// request.
pub(crate) fn written(
    key: &ClusterKey,
    address: &str,
    access: &CollectionAccess,
) -> Result<(String, Vec<String>), Fault> {
    let Some(sealed) = &access.sealed else {
        return Ok((address.to_owned(), Vec::new()));
    };
    let opened = key.open_secret(address, sealed)?;
    let mut lines = opened.lines().map(str::to_owned);
    match lines.next() {
        Some(first) => Ok((first, lines.collect())),
        None => Err(Fault::corrupted(format!("no URI is stored for {address}"))),
    }
}

/// Returns the stores of a job's collection, with their current access data.
pub(crate) fn location_of(
    ledger: &Ledger,
    key: &ClusterKey,
    address: &str,
    access: &CollectionAccess,
) -> Result<Location, Fault> {
    let Some(sealed) = &access.sealed else {
        return address.parse::<CollectionUri>().map(Location::from);
    };
    let opened = key.open_secret(address, sealed)?;
    let mut lines = Vec::new();
    for line in opened.lines() {
        let uri = resolve(ledger, key, &line.parse()?)?;
        lines.push(uri.expose());
    }
    Location::of_exposed(&lines.join("\n"))
}

/// Prepares a specification for a worker. Resolves external connections, which workers do not know,
/// and fills in the members' current access data.
pub(crate) fn for_worker(
    ledger: &Ledger,
    key: &ClusterKey,
    spec: &JobSpec,
) -> Result<JobSpec, Fault> {
    let mut resolved = spec.clone();
    let source = spec.source().and_then(|source| ledger.source(source));
    for member in resolved.members_mut() {
        let mut registered = source.into_iter().flat_map(|source| &source.members);
        if let Some(now) = registered.find(|now| now.name == member.name) {
            // Keep the member's locality, because it determines the job's stores.
            member.address.clone_from(&now.address);
            member.secret.clone_from(&now.secret);
            member.limits = now.limits;
            member.replica.clone_from(&now.replica);
        }
    }
    let resolve = |address: &str, access: &mut CollectionAccess| {
        if !access.connections.is_empty() {
            let location = location_of(ledger, key, address, access)?;
            access.sealed = location
                .expose()
                .map(|text| key.seal_secret(address, &text));
            access.connections.clear();
        }
        Ok::<_, Fault>(())
    };
    resolve(spec.collection(), resolved.access_mut())?;
    if let JobSpec::Copy(copy) = &mut resolved {
        resolve(&copy.to.collection, &mut copy.to.access)?;
    }
    Ok(resolved)
}
