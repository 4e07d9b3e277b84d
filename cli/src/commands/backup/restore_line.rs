//! Builds the command line that restores a backup.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::{MAINTENANCE, ServerAddress};

use crate::args::{BackupArgs, StoreUris};
use crate::collection_uri::typed_collection;
use crate::typed_line::{self, without_secrets};

/// The suffix that distinguishes a restored database from the original.
const RESTORED: &str = "_restored";

/// A command line, for the user to type, that restores a server's backup to the same server. Where
/// possible it creates new objects next to the existing ones.
pub(super) struct RestoreLine {
    words: Vec<String>,
    /// The collection's URI, including credentials.
    collection: String,
    /// Whether the log is followed, so that the newest state is better than this backup.
    is_followed: bool,
}

impl RestoreLine {
    pub(super) fn new(
        arguments: &BackupArgs,
        server: &ServerAddress,
        (into, more): &StoreUris,
    ) -> Self {
        let address_of = |database: &str| server.with_database(database).address;
        let target = &arguments.target;
        let mut words = vec!["restore".to_owned()];
        let mut options: Vec<(&str, String)> = Vec::new();
        let to = match (target.database.as_slice(), target.table.as_slice()) {
            ([database], []) => address_of(&format!("{database}{RESTORED}")),
            ([], [table, ..]) => {
                for table in &target.table {
                    options.push(("--table", table.clone()));
                }
                let (database, rest) = table.split_once('.').unwrap_or((table, ""));
                if target.table.len() == 1 && !rest.ends_with('*') {
                    let name = rest.rsplit('.').next().unwrap_or_default();
                    options.push(("--new-table-name", format!("{name}{RESTORED}")));
                }
                address_of(database)
            }
            _ => {
                words.push("FROM".to_owned());
                address_of(MAINTENANCE)
            }
        };
        words.push(typed_collection(into));
        for store in more {
            options.push(("--from", typed_collection(store)));
        }
        options.push(("--to", to));
        let keys = &arguments.keys;
        if let Some(file) = &keys.passphrase_file {
            options.push(("--passphrase-file", file.clone()));
        }
        if let Some(file) = &keys.kms_file {
            options.push(("--kms-file", file.clone()));
        }
        for uri in &keys.kms {
            options.push(("--kms", without_secrets(uri.expose())));
        }
        for (name, value) in options {
            words.extend([name.to_owned(), value]);
        }
        if keys.passphrase {
            words.push("--passphrase".to_owned());
        }
        Self {
            words,
            collection: into.clone(),
            is_followed: arguments.options.parsed.recovery_point.is_some(),
        }
    }

    /// Returns the command for the backup that `job` made. If the collection has other chains, the
    /// command names this one, because it may no longer be the latest when the command is run.
    pub(super) async fn of(mut self, api: &dyn ControlApi, job: &v1::Job) -> String {
        let request = v1::ListBackupsRequest {
            collection: self.collection,
            ..v1::ListBackupsRequest::default()
        };
        let chains = api.list_backups(request).await.unwrap_or_default().chains;
        let chain = chains.iter().find(|chain| job.path.contains(&chain.subdir));
        if let Some(chain) = chain
            && chains.len() > 1
            && !self.is_followed
        {
            self.words
                .extend(["--subdir".to_owned(), chain.subdir.clone()]);
        }
        typed_line::command(self.words.iter().map(String::as_str))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser;
    use holdfast_postgres_local::server_address::{ServerList, TestEnvironment, resolve};

    fn line(typed: &str, into: &str) -> String {
        let typed = shlex::split(typed).expect("a line of a shell");
        let arguments = match Cli::try_parse_from(typed).expect("legal").command {
            Command::Backup(arguments) => arguments,
            other => panic!("{other:?}"),
        };
        let address = "postgres://u:s3cret@h/shop?sslmode=require";
        let servers = resolve(address, None, &TestEnvironment::default());
        let server = servers.and_then(ServerList::single).expect("legal");
        let stores = (into.to_owned(), Vec::new());
        let line = RestoreLine::new(&arguments, &server, &stores);
        typed_line::command(line.words.iter().map(String::as_str))
    }

    #[test]
    fn a_backup_is_restored_beside_what_there_is() {
        for (typed, into, expected) in [
            (
                "holdfast backup --database shop",
                "file:///backups/my%20shop",
                "holdfast restore '/backups/my shop' --to 'postgres://u@h/shop_restored?sslmode=require'",
            ),
            (
                "holdfast backup",
                "file:///b",
                "holdfast restore FROM /b --to 'postgres://u@h/postgres?sslmode=require'",
            ),
            (
                "holdfast backup --table shop.public.orders --passphrase-file 'my pass'",
                "file:///b",
                "holdfast restore /b --table shop.public.orders --new-table-name orders_restored \
                 --to 'postgres://u@h/shop?sslmode=require' --passphrase-file 'my pass'",
            ),
            (
                "holdfast backup --database shop --kms 'aws:///k?AWS_SECRET_ACCESS_KEY=s3cret'",
                "file:///b",
                "holdfast restore /b --to 'postgres://u@h/shop_restored?sslmode=require' --kms 'aws:///k?…'",
            ),
        ] {
            assert_eq!(line(typed, into), expected);
        }
    }
}
