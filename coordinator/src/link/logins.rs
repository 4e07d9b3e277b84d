//! Lets sources remember the strongest logins that workers report.

use holdfast_ledger::{Action, Ledger};
use holdfast_proto::from_json;
use holdfast_types::{Fault, LoginStrength, SeenLogins};

use crate::core::Core;

/// Records the logins of a worker's message that are stronger than the known ones. After a failure, the next
/// login is recorded instead.
pub(super) async fn remember_logins(core: &Core, encoded: &[u8]) {
    // A single command connects as psql does.
    if encoded.is_empty() || core.config.is_short_lived {
        return;
    }
    if let Err(fault) = Box::pin(propose_stronger(core, encoded)).await {
        tracing::warn!(%fault, "cannot record how a worker has logged in to a server");
    }
}

async fn propose_stronger(core: &Core, encoded: &[u8]) -> Result<(), Fault> {
    if !core.replica.is_upgraded() {
        return Ok(());
    }
    let seen: SeenLogins = from_json(encoded, "logins")?;
    for (address, login) in core.replica.read(|ledger| find_stronger(ledger, &seen)) {
        core.replica
            .make(Action::RememberLogin { address, login })
            .await?;
    }
    Ok(())
}

fn find_stronger(ledger: &Ledger, seen: &SeenLogins) -> SeenLogins {
    let mut stronger = SeenLogins::new();
    let mut compare = |address: &String, known: LoginStrength| {
        if let Some(login) = seen.get(address)
            && known.join(*login) != known
        {
            stronger.insert(address.clone(), *login);
        }
    };
    for member in ledger.sources().flat_map(|source| &source.members) {
        compare(&member.address, member.login);
        if let Some(replica) = &member.replica {
            compare(&replica.address, replica.login);
        }
    }
    stronger
}
