//! Validates the arguments of `holdfast start`. `holdfast config check` applies the same rules.

use holdfast_types::Fault;

use crate::args::{NodeRole, StartArgs};
use crate::roles::require_loopback;

/// Validates the arguments before anything is started.
pub(crate) fn check(arguments: &StartArgs) -> Result<(), Fault> {
    let has_coordinator = arguments.single || arguments.role != NodeRole::Worker;
    if has_coordinator {
        data_dir(arguments)?;
    } else if arguments.sql_addr.is_some() || arguments.metrics_addr.is_some() {
        return Err(Fault::invalid(
            "only coordinators serve SQL and metrics, and this process is only a worker",
        )
        .hint("give --sql-addr and --metrics-addr to a process with a coordinator"));
    } else if arguments.http_addr.is_some() {
        return Err(Fault::invalid("a worker has no console")
            .hint("give --http-addr to a process with a coordinator"));
    } else if arguments.audit_log.is_some() {
        return Err(Fault::invalid("a worker has no audit log")
            .hint("give --audit-log to a process with a coordinator"));
    }
    if !arguments.secure {
        for address in list_addresses(arguments) {
            require_loopback(address).map_err(|fault| {
                fault.hint("leave `secure` on, which is the default, or listen on 127.0.0.1")
            })?;
        }
    }
    if arguments.key_file.is_some() || arguments.single {
        Ok(())
    } else {
        Err(no_key())
    }
}

/// Returns every address at which the process is to be reached.
fn list_addresses(arguments: &StartArgs) -> impl Iterator<Item = &String> {
    let optional = [
        &arguments.advertise,
        &arguments.sql_addr,
        &arguments.http_addr,
        &arguments.metrics_addr,
    ];
    let members = arguments.mvcc.iter().map(|member| &member.listen);
    let addresses = optional.into_iter().flatten().chain(members);
    addresses.chain([&arguments.listen])
}

pub(crate) fn data_dir(arguments: &StartArgs) -> Result<String, Fault> {
    arguments.data_dir.clone().ok_or_else(|| {
        Fault::invalid("a coordinator needs a directory for its log")
            .hint("give it with --data-dir DIR")
    })
}

pub(crate) fn no_key() -> Fault {
    Fault::invalid("this process needs the cluster key",
    )
    .hint("give --key-file the file that the cluster's other processes use; for a new cluster, create it with `holdfast init --key-file FILE`")
}
