//! Builds the status that an admin checks before and after requiring authentication.

use futures::future::join_all;
use holdfast_proto::v1;
use holdfast_types::{Millis, Timestamp};
use std::collections::BTreeSet;

use super::refused_paths;
use crate::api::ask_peer;
use crate::core::Core;

/// How long a client without credentials stays listed.
const LISTED_FOR: Millis = Millis(7 * 24 * 3600 * 1000);

/// This coordinator's own part.
pub(crate) async fn own_status(core: &Core) -> v1::SecurityStatusResponse {
    let refused_paths = refused_paths::list(core).await;
    let node = core.config.raft.node.0;
    let now = core.env.clock.now();
    let authentication_required = core.requires_authentication();
    let mut anonymous_clients = Vec::new();
    for ((address, interface), visits) in &core.access.anonymous.lock().0 {
        if now.since(visits.last_seen) <= LISTED_FOR {
            anonymous_clients.push(v1::AnonymousClient {
                address: address.clone(),
                interface: interface.clone(),
                node,
                calls: visits.calls,
                last_action: visits.last_action.to_owned(),
                last_seen: visits.last_seen.to_string(),
            });
        }
    }
    v1::SecurityStatusResponse {
        authentication_required,
        coordinators: vec![v1::CoordinatorSecurity {
            node,
            address: core.config.raft.advertised_address.clone(),
            unknown: false,
            authentication_required,
            open: core.is_open(),
            accepts_plaintext: core.config.plaintext.is_allowed(),
        }],
        anonymous_clients,
        users_without_roles: core.replica.read(|ledger| {
            let names = ledger.users().map(|user| &user.name);
            let names = names.filter(|name| ledger.grants_of(name).is_none_or(BTreeSet::is_empty));
            names.map(ToString::to_string).collect()
        }),
        refused_paths,
    }
}

/// The parts of all coordinators.
pub(crate) async fn of_cluster(core: &Core) -> v1::SecurityStatusResponse {
    let mut members = core.replica.nodes();
    members.retain(|member| member.node != core.config.raft.node);
    let questions = members.iter().map(|member| {
        let question = v1::SecurityStatusRequest {};
        ask_peer(
            core,
            &member.address,
            question,
            |mut client, request| async move { client.security_status(request).await },
        )
    });
    let answers = join_all(questions).await;
    let mut status = own_status(core).await;
    for (member, answer) in members.iter().zip(answers) {
        match answer {
            Some(answer) => {
                status.coordinators.extend(answer.coordinators);
                status.anonymous_clients.extend(answer.anonymous_clients);
                status.refused_paths.extend(answer.refused_paths);
            }
            None => status.coordinators.push(v1::CoordinatorSecurity {
                node: member.node.0,
                address: member.address.clone(),
                unknown: true,
                ..v1::CoordinatorSecurity::default()
            }),
        }
    }
    let seen = |client: &v1::AnonymousClient| client.last_seen.parse::<Timestamp>().ok();
    status
        .anonymous_clients
        .sort_by_key(|client| std::cmp::Reverse(seen(client)));
    status
}
