//! Reads a standby's name from the address of its server.

use holdfast_postgres_local::server_address::ServerAddress;

use crate::args::RestoreArgs;
use crate::requests::restore::destination::TO_CONNECT;

/// Takes the standby's name from the address, unless the arguments give a name. Returns an address
/// that does not connect to the standby's own database.
pub(super) fn split_address(arguments: &mut RestoreArgs, server: ServerAddress) -> ServerAddress {
    if arguments.new_db_name.is_none() {
        arguments.new_db_name = server
            .database
            .clone()
            .filter(|name| !TO_CONNECT.contains(&name.as_str()));
    }
    if let Some(name) = &server.database
        && server.database == arguments.new_db_name
    {
        return server.outside_of(name, arguments.dry_run);
    }
    server
}
