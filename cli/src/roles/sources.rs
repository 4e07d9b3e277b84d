//! Every kind of source that this binary serves.

use holdfast_env::{Env, Net};
use holdfast_mvcc::MvccFactory;
use holdfast_node::ClusterKey;
use holdfast_postgres::factory::{MemberPasswords, PostgresFactory};
use holdfast_postgres_local::PostgresTester;
use holdfast_source::{
    ChangeHistory, Exporter, LayerReader, LoggedRestore, LoggedSource, PrivateTester, Source,
    SourceFactory,
};
use holdfast_types::{Fault, MemberRecord, SealedBytes, Secret, SeenLogins, SourceKind};
use std::sync::Arc;

/// Creates clients for members of every kind.
#[derive(Debug)]
pub(super) struct Sources {
    mvcc: MvccFactory,
    postgres: PostgresFactory,
    tester: Arc<PostgresTester>,
    key: ClusterKey,
}

impl Sources {
    /// Creates the factory. Data that does not fit in memory goes to files in `directory`, which
    /// belongs to this process. `tools` is searched first for PostgreSQL's programs.
    pub(super) async fn new(
        env: &Env,
        members: Arc<dyn Net>,
        key: ClusterKey,
        directory: String,
        tools: Option<String>,
    ) -> Self {
        // Tests lower the size, so that their tables are treated like large ones.
        let small = std::env::var("HOLDFAST_SMALL_TABLE_BYTES").ok();
        let postgres = PostgresFactory::new(env.clone(), key.tag(), &directory, tools.clone());
        let tester = PostgresTester::new(postgres.scratch_dirs(), &directory, tools).await;
        Self {
            tester: Arc::new(tester),
            mvcc: MvccFactory::new(members),
            postgres: postgres.with_small_relations(small.and_then(|text| text.parse().ok())),
            key,
        }
    }

    fn password(&self, member: &MemberRecord) -> Result<Option<Secret>, Fault> {
        self.open_password(&member.address, member.secret.as_ref())
    }

    fn open_password(
        &self,
        address: &str,
        sealed: Option<&SealedBytes>,
    ) -> Result<Option<Secret>, Fault> {
        let Some(sealed) = sealed else {
            return Ok(None);
        };
        let opened = self.key.open_secret(address, sealed)?;
        Ok(Some(Secret::new(opened.as_str())))
    }
}

impl SourceFactory for Sources {
    fn member(&self, kind: SourceKind, member: &MemberRecord) -> Result<Arc<dyn Source>, Fault> {
        self.mvcc.member(kind, member)
    }

    fn logged(
        &self,
        kind: SourceKind,
        member: &MemberRecord,
    ) -> Result<Arc<dyn LoggedSource>, Fault> {
        match kind {
            SourceKind::Postgres => {
                let passwords = MemberPasswords {
                    server: self.password(member)?,
                    replica: match &member.replica {
                        Some(replica) => {
                            self.open_password(&replica.address, replica.secret.as_ref())?
                        }
                        None => None,
                    },
                };
                Ok(Arc::new(self.postgres.member(member, passwords)?))
            }
            SourceKind::Mvcc => Err(Fault::unsupported(format!(
                "this build cannot read a change log from a source of kind {kind}"
            ))),
        }
    }

    fn take_logins(&self) -> SeenLogins {
        self.postgres.take_logins()
    }

    fn history(
        &self,
        kind: SourceKind,
        member: Option<&MemberRecord>,
    ) -> Result<Arc<dyn ChangeHistory>, Fault> {
        match kind {
            SourceKind::Postgres => {
                let password = member
                    .map(|member| self.password(member))
                    .transpose()?
                    .flatten();
                Ok(Arc::new(self.postgres.history(member, password)?))
            }
            SourceKind::Mvcc => self.mvcc.history(kind, member),
        }
    }

    fn exporter(
        &self,
        kind: SourceKind,
        restore: LoggedRestore,
        layers: Arc<dyn LayerReader>,
    ) -> Result<Arc<dyn Exporter>, Fault> {
        match kind {
            SourceKind::Postgres => Ok(Arc::new(self.postgres.exporter(restore, layers))),
            SourceKind::Mvcc => self.mvcc.exporter(kind, restore, layers),
        }
    }

    fn private_tester(&self, kind: SourceKind) -> Result<Arc<dyn PrivateTester>, Fault> {
        match kind {
            SourceKind::Postgres => Ok(self.tester.clone()),
            SourceKind::Mvcc => self.mvcc.private_tester(kind),
        }
    }
}
