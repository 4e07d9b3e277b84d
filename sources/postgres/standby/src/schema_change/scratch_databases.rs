//! The model and the twin. They exist on the standby's server for the time of a rehearsal.

use futures::FutureExt;
use holdfast_postgres_restore::for_standby::is_early;
use holdfast_postgres_restore::load::absent_tables::{absent, find_absent};
use holdfast_postgres_restore::{
    DatabaseRestore, Marks, RestoreName, RestoreReporter, RestoreServer, is_rejection,
};
use holdfast_postgres_schema::{
    Archive, DumpOptions, DumpTool, Lookups, Plan, PlanOptions, dump, expressions,
};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_types::Fault;

use super::SchemaChange;
use super::dumped_schema::DumpedSchema;
use super::server_objects::ServerObjects;
use crate::{change, silence};

pub(super) struct ScratchDatabases<'a> {
    step: &'a SchemaChange<'a>,
    pub(super) server_objects: &'a ServerObjects,
    /// The OID of the standby's database.
    standby: u32,
    tool: DumpTool,
    reporter: RestoreReporter,
    names: Vec<String>,
}

async fn read_database_oid(session: &Session) -> Result<u32, Fault> {
    let sql =
        "SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()";
    Ok(session.query_one(sql, &[]).await?.get(0))
}

/// Drops a database in a single statement, because a promotion and the step that it has ended may both be
/// dropping the same database.
async fn drop_database(session: &Session, name: &str) -> Result<(), Fault> {
    let sql = format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", quote(name));
    run(session, "cannot drop the database of a rehearsal", &sql).await
}

/// Drops the databases of interrupted rehearsals. The session holds the position's lock, so none is needed.
pub(crate) async fn drop_leftovers(server: &RestoreServer, session: &Session) -> Result<(), Fault> {
    let pattern = RestoreName::match_rehearsals(read_database_oid(session).await?);
    let sql = "SELECT datname::text FROM pg_catalog.pg_database WHERE datname ~ $1 AND pg_catalog.pg_has_role(datdba, 'USAGE')";
    for row in session.query(sql, &[&pattern]).await? {
        drop_database(&server.maintenance().await?, row.get(0)).await?;
    }
    Ok(())
}

impl<'a> ScratchDatabases<'a> {
    pub(super) async fn open(
        step: &'a SchemaChange<'a>,
        server_objects: &'a ServerObjects,
    ) -> Result<Self, Fault> {
        drop_leftovers(&step.resources.server, step.session).await?;
        Ok(Self {
            step,
            server_objects,
            standby: read_database_oid(step.session).await?,
            tool: step
                .resources
                .find_dump_tool(step.session.info().major())
                .await?,
            reporter: RestoreReporter::of(&silence(step.restore), &step.next.database().name),
            names: Vec::new(),
        })
    }

    pub(super) async fn build_model(&mut self) -> Result<DatabaseRestore, Fault> {
        let model = self.build(&self.step.definitions.steps()).await?;
        let database = self.step.next.database();
        let known = absent(&Marks::of_standby(), self.step.session).await?;
        let lacking = find_absent(&model, database, &self.reporter).await?;
        // A restore may succeed, because it has the rows of extensions.
        match lacking
            .symmetric_difference(&known)
            .find_map(|oid| database.state.relation(*oid))
        {
            Some(table) => Err(Fault::precondition(format!(
                "the server rejects table {}, or did so before",
                table.layout.display_name().escape_debug()
            ))),
            None => Ok(model),
        }
    }

    pub(super) async fn build_twin(
        &mut self,
        standby: &DumpedSchema,
        labels: &str,
    ) -> Result<DatabaseRestore, Fault> {
        let twin = self.build(&standby.plan).await?;
        change(&twin.session().await?, labels).await?;
        Ok(twin)
    }

    /// Builds a scratch database. Its name is random, because a worker that has lost the position's lock may
    /// still be rehearsing.
    async fn build(&mut self, plan: &Plan) -> Result<DatabaseRestore, Fault> {
        let SchemaChange {
            resources,
            restore,
            next,
            ..
        } = self.step;
        let mut nonce = [0; 4];
        resources.server.env().entropy.fill(&mut nonce);
        let name = RestoreName::of_rehearsal(restore.job, self.standby, u32::from_be_bytes(nonce));
        let facts = next.database().newest()?.catalog.facts.clone();
        let mut new = DatabaseRestore::new(
            resources.server.clone(),
            &name,
            facts,
            &next.database().name,
        );
        new.replaces_standby = true;
        self.names.push(new.hidden().to_owned());
        new.create(None, false).boxed().await?;
        match new.before(plan, &self.reporter).boxed().await {
            Err(fault) if is_rejection(&fault) => {
                new.before_leniently(plan, &self.reporter).boxed().await?
            }
            other => other?,
        }
        let limits = resources.limits.for_indexes();
        new.indexes(plan, limits, &self.reporter).boxed().await?;
        new.work_db
            .after(&plan.after, limits, &self.reporter)
            .boxed()
            .await?;
        Ok(new)
    }

    /// Dumps one of these databases, or the standby.
    pub(super) async fn dump(&self, database: &DatabaseRestore) -> Result<DumpedSchema, Fault> {
        let server = &database.work_db.target;
        let session = database.work_db.open().await?;
        let dsn = server.dsn().with_database(database.hidden());
        let dsn = self.tool.prepare_login(server.env(), &dsn).await?;
        let options = DumpOptions {
            as_bytes: session.info().server_encoding == "SQL_ASCII",
            is_direct: session.info().is_direct,
            without: self.server_objects.list_exclusions(),
            ..DumpOptions::default()
        };
        let mut archive = Archive::parse(&dump(&self.tool, &dsn, &options).await?)?;
        self.server_objects.remove_from(&mut archive);
        let marks = Marks::of_standby();
        archive.entries.retain(|entry| {
            // The entry of `public` is only a comment.
            is_early(entry)
                && entry.schema.as_ref().unwrap_or(&entry.name) != marks.schema()
                && !entry.creates_nothing()
        });
        let of_source = &self.step.definitions.options;
        let mut expressions = expressions::capture(&session).await?;
        database.keep_session(session);
        of_source.lookups.lend_paths(&mut expressions);
        let options = PlanOptions {
            lookups: Lookups::of(&archive, &database.facts, Some(&expressions)),
            ..of_source.clone()
        };
        Ok(DumpedSchema::new(
            archive,
            &options,
            database.facts.server_major,
        ))
    }

    pub(super) async fn drop_all(self) -> Result<(), Fault> {
        let session = self.step.resources.server.maintenance().await?;
        for name in &self.names {
            drop_database(&session, name).await?;
        }
        Ok(())
    }
}
