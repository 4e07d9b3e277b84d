//! Starts the servers of a script. Each has the same roles and tablespace.

use holdfast_postgres_testing::{Options, Release, Server};
use std::os::unix::fs::{MetadataExt, chown};

use crate::Result;
use crate::script::{Event, Setup};
use crate::session::Session;

/// The name of the database that a script writes to.
pub(crate) const DATABASE: &str = "shop";

/// The locales that each server has. They differ in order, case, decimals and currency.
pub(crate) const LOCALES: [&str; 3] = ["de_DE", "is_IS", "tr_TR"];

/// The roles that own objects and get privileges.
pub(crate) const OWNERS: [&str; 2] = ["owner1", "owner2"];

pub(crate) const TABLESPACE: &str = "spare";

/// A backup role that is no superuser.
pub(crate) const READER: &str = "reader";

/// A backup role that cannot read the log, so that it gets snapshot mode.
pub(crate) const SNAPSHOT_READER: &str = "snapshot_reader";

const ROLES: &str = "CREATE ROLE owner1; CREATE ROLE owner2;
    CREATE ROLE reader LOGIN REPLICATION BYPASSRLS IN ROLE pg_read_all_data, owner1, owner2;
    CREATE ROLE snapshot_reader LOGIN BYPASSRLS IN ROLE pg_read_all_data;
    ALTER ROLE reader SET lo_compat_privileges = on;
    ALTER ROLE snapshot_reader SET lo_compat_privileges = on";

/// Starts the server that Holdfast protects. The argument gives it another system identifier than the
/// other servers have.
pub(crate) fn start_source(setup: &Setup) -> Result<Server> {
    prepare(Server::start_alike(
        choose_options(setup)?.initdb("--data-checksums"),
    ))
}

/// Starts a server for rehearsals or restores.
pub(crate) fn start_other(setup: &Setup) -> Result<Server> {
    prepare(Server::start_alike(choose_options(setup)?))
}

fn choose_options(setup: &Setup) -> Result<Options> {
    let options = match &setup.release {
        Some(release) => Options::of_release(Release::install(release)?),
        None => Options::default(),
    };
    // Its locks would make a script's statements fail at random. Scripts vacuum by themselves.
    let options = options
        .set("autovacuum", "off")
        .set("max_locks_per_transaction", "256")
        .set("lc_messages", setup.language.as_deref().unwrap_or("C"));
    Ok(LOCALES.into_iter().fold(options, Options::locale))
}

fn prepare(server: Server) -> Result<Server> {
    let location = server.directory().join(TABLESPACE);
    let owner = server.directory().metadata()?;
    std::fs::create_dir(&location)?;
    chown(&location, Some(owner.uid()), Some(owner.gid()))?;
    let session = Session::open(&server, "postgres")?;
    session.run(ROLES)?;
    // The last locale is like one that was installed after `initdb`.
    for locale in &LOCALES[..LOCALES.len() - 1] {
        session.run(&format!(
            "CREATE COLLATION IF NOT EXISTS pg_catalog.\"{locale}\" (LOCALE = '{locale}')"
        ))?;
    }
    let location = location.display();
    session.run(&format!(
        "CREATE TABLESPACE {TABLESPACE} LOCATION '{location}'"
    ))?;
    Ok(server)
}

/// Creates an empty database with the script's encoding and locale.
pub(crate) fn create_database(server: &Server, setup: &Setup, name: &str) -> Result<()> {
    let options = setup.database_options.as_deref().unwrap_or("");
    let session = Session::open(server, "postgres")?;
    session.run(&format!(
        "CREATE DATABASE {name} TEMPLATE template0 {options}"
    ))?;
    Ok(session.run(&format!(
        "GRANT CONNECT, CREATE ON DATABASE {name} TO {READER}, {SNAPSHOT_READER}"
    ))?)
}

/// Takes a server through a crash or a failover.
pub(crate) fn restart(server: &Server, event: Event) -> Result<()> {
    server.kill();
    if event == Event::Failover {
        // The server becomes its own standby, so it has the slot as if it had synchronised it.
        server.put_file("standby.signal", b"");
    }
    server.launch();
    if event == Event::Failover {
        Session::open(server, "postgres")?.run("SELECT pg_promote()")?;
    }
    Ok(())
}
