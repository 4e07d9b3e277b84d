//! Registers a server as a source: the protected server, or the server of its standby.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::{ServerAddress, is_same_login};
use holdfast_types::{Fault, MemberName};

use crate::args::{MemberAddress, ONLY_MEMBER};

/// Registers the source, unless the cluster has it. Returns whether it is new.
pub(super) async fn register(
    api: &dyn ControlApi,
    name: &str,
    server: &ServerAddress,
) -> Result<bool, Fault> {
    if let Some(known) = api
        .list_sources()
        .await?
        .sources
        .iter()
        .find(|source| source.name == *name)
    {
        let is_same = known
            .members
            .iter()
            .any(|member| is_same_login(&member.address, &server.address));
        if is_same {
            return Ok(false);
        }
        let fault = Fault::precondition(format!("source {name} already is another server or role"));
        return Err(fault.hint(format!(
            "if this server replaces it, run `holdfast unprotect {name} --server-is-lost` first; \
             or choose another --name"
        )));
    }
    let member = MemberAddress::nowhere(ONLY_MEMBER.parse::<MemberName>()?, server.clone());
    let request = v1::RegisterSourceRequest {
        name: name.to_owned(),
        kind: server.kind.to_string(),
        members: vec![member.wire()],
    };
    api.register_source(request).await.map(|_| true)
}
