//! The database named in the destination address of a restore.

use holdfast_postgres_local::OpenServer;
use holdfast_postgres_local::server_address::{MAINTENANCE, ServerAddress};
use holdfast_types::{ErrorCode, Fault};

use super::RestoreInvocation;
use crate::context::Context;
use crate::one_shot::open_server;

/// Databases that exist only to connect to. Naming one implies nothing about what is restored.
pub(super) const TO_CONNECT: [&str; 2] = [MAINTENANCE, "template1"];

/// The meaning of an address's database for a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NamedDatabase {
    /// The name only selects the database to connect to.
    Any,
    /// The database does not exist or is empty, so the restore may use its name.
    Free(String),
    /// The database is not empty.
    Taken(String),
}

/// The destination server, and the database that its address names.
#[derive(Debug)]
pub(super) struct TargetServer {
    pub(super) server: OpenServer,
    pub(super) database: NamedDatabase,
}

impl TargetServer {
    /// Opens a session on the server. The named database need not exist yet.
    pub(super) async fn open(
        context: &Context,
        mut server: ServerAddress,
        request: &RestoreInvocation,
    ) -> Result<Self, Fault> {
        let opened = open_server(context, &mut server).await;
        let name = (server.database.clone()).filter(|name| !TO_CONNECT.contains(&name.as_str()));
        let Some(name) = name else {
            return Ok(Self {
                server: opened?,
                database: NamedDatabase::Any,
            });
        };
        let server = match opened {
            Err(fault) if fault.code == ErrorCode::NotFound => {
                let mut elsewhere = server.with_database(MAINTENANCE);
                let opened = open_server(context, &mut elsewhere).await;
                return Ok(Self {
                    server: opened.map_err(|_| fault)?,
                    database: NamedDatabase::Free(name),
                });
            }
            opened => opened?,
        };
        // With FROM, an existing database in the address only selects where to connect.
        let database = match request.open {
            None => NamedDatabase::Any,
            Some(_) if server.is_vacant(&context.env, &name).await? => NamedDatabase::Free(name),
            Some(_) => NamedDatabase::Taken(name),
        };
        Ok(Self { server, database })
    }
}
