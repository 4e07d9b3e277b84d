//! The database named in the destination address of a restore.

use holdfast_postgres_local::OpenServer;
use holdfast_postgres_local::server_address::{MAINTENANCE, ServerAddress};
use holdfast_types::{ErrorCode, Fault};

use crate::context::Context;
use crate::one_shot::open_server;

/// Databases that exist only to connect to. Naming one implies nothing about what is restored. Aiven and
/// DigitalOcean have `defaultdb` instead of `postgres`.
pub(crate) const TO_CONNECT: [&str; 2] = [MAINTENANCE, "template1"];
const OTHER_MAINTENANCE: &str = "defaultdb";

/// The meaning of an address's database for a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NamedDatabase {
    /// The name only selects the database to connect to.
    Any,
    /// The database does not exist or has none of the user's objects, so the restore may use its name.
    Free(String),
    /// The database is not empty.
    Taken(String),
}

impl NamedDatabase {
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Any => None,
            Self::Free(name) | Self::Taken(name) => Some(name),
        }
    }

    /// Finds out whether a database that was taken has become free.
    pub(crate) async fn look_again(
        self,
        context: &Context,
        server: ServerAddress,
    ) -> Result<Self, Fault> {
        match self {
            Self::Taken(_) => Ok(TargetServer::open(context, server).await?.database),
            Self::Any | Self::Free(_) => Ok(self),
        }
    }
}

/// The destination server, and the database that its address names.
#[derive(Debug)]
pub(crate) struct TargetServer {
    pub(crate) server: OpenServer,
    pub(crate) database: NamedDatabase,
}

impl TargetServer {
    /// Opens a session on the server. The named database need not exist yet.
    pub(crate) async fn open(context: &Context, mut server: ServerAddress) -> Result<Self, Fault> {
        let opened = open_server(context, &mut server).await;
        let is_named = match (server.database.as_deref(), &opened) {
            (Some(MAINTENANCE), Ok(opened)) => opened.uses_maintenance_database().await?,
            (name, _) => name.is_some_and(|name| !TO_CONNECT.contains(&name)),
        };
        let name = if is_named {
            server.database.clone()
        } else {
            None
        };
        let Some(name) = name else {
            return Ok(Self {
                server: opened?,
                database: NamedDatabase::Any,
            });
        };
        let server = match opened {
            Err(fault) if fault.code == ErrorCode::NotFound => {
                let mut elsewhere = server.outside_of(&name, true);
                let opened = open_server(context, &mut elsewhere).await;
                return Ok(Self {
                    server: opened.map_err(|_| fault)?,
                    database: NamedDatabase::Free(name),
                });
            }
            opened => opened?,
        };
        let database = if server.may_receive(&context.env, &name).await? {
            NamedDatabase::Free(name)
        } else if name == OTHER_MAINTENANCE {
            NamedDatabase::Any
        } else {
            NamedDatabase::Taken(name)
        };
        Ok(Self { server, database })
    }
}
