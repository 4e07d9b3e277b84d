//! Turns the arguments that `changes` and `undo` share into a request.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{AsOf, Fault, MemberName};

use super::known_backups::find_named;
use super::{print_resolved_time, wire_text};
use crate::args::{CollectionArg, ONLY_MEMBER, RawAddress, ScopeArgs, first_and_others};
use crate::context::Context;
use crate::keys;
use crate::one_shot::{OneShot, OpenServer, read_server};

impl ScopeArgs {
    /// Returns the collection as it was typed. It is empty if the cluster must find it by a name.
    pub(super) fn collection(&self, context: &Context) -> Vec<CollectionArg> {
        let is_collection = |what: &&String| {
            what.contains(['/', ':']) || what.starts_with(['.', '~']) || context.lacks_cluster()
        };
        match self.what.as_ref().filter(is_collection) {
            Some(first) => std::iter::once(first.clone().into())
                .chain(self.from.clone())
                .collect(),
            None => self.from.clone(),
        }
    }

    /// Builds the scope. `stores` are the URIs of [`Self::collection`].
    pub(super) async fn wire(
        &self,
        context: &Context,
        api: &dyn ControlApi,
        mut stores: Vec<String>,
    ) -> Result<v1::ChangeScope, Fault> {
        let (mut schedule, mut database) = (
            self.schedule_keys.map_or(0, u64::from),
            self.database.clone(),
        );
        let typed_keys = keys::read_keys(context, &self.keys, None, false)
            .await?
            .filter(|_| schedule == 0);
        if let (Some(name), true) = (&self.what, stores.is_empty()) {
            let hint = format!("to read a directory without a cluster, write ./{name}");
            let found = find_named(context, api, name).await;
            let (found, with_keys, is_source) =
                found.map_err(|fault| context.add_cluster_hint(fault, &hint))?;
            stores = found;
            schedule = if schedule == 0 { with_keys } else { schedule };
            database = database.or((!is_source).then(|| name.clone()));
        }
        print_resolved_time(context, "since", self.since);
        print_resolved_time(context, "until", self.until);
        // A plan and its job must mean the same period.
        let now = context.env.clock.now();
        let time = |time: Option<AsOf>| {
            time.map(|it| it.instant(now).map(|at| at.wall))
                .transpose()
                .map(wire_text)
        };
        let (collection, more_collections) = first_and_others(stores);
        Ok(v1::ChangeScope {
            collection,
            more_collections,
            encryption: typed_keys.or((schedule != 0).then(|| v1::EncryptionKeys {
                schedule,
                ..v1::EncryptionKeys::default()
            })),
            member: self.member.clone().unwrap_or_default(),
            database: database.unwrap_or_default(),
            tables: self.table.clone(),
            since: time(self.since)?,
            until: time(self.until)?,
            transaction: wire_text(self.transaction),
            continuation: String::new(),
        })
    }

    /// Starts a cluster in this process whose only source is a server. Also returns the URIs of the
    /// collection, and the database that the address names.
    pub(super) async fn start_here(
        &self,
        context: &Context,
        server: &RawAddress,
    ) -> Result<(OneShot, Vec<String>, Option<String>), Fault> {
        let typed = self
            .what
            .clone()
            .map(CollectionArg::from)
            .into_iter()
            .chain(self.from.clone());
        let stores = typed.map(|it| it.uri()).collect::<Result<_, _>>()?;
        let member: MemberName = self.member.as_deref().unwrap_or(ONLY_MEMBER).parse()?;
        let mut server = read_server(context, server, None).await?;
        let database = server.database.clone();
        let opened = Box::pin(OpenServer::open(context, &mut server)).await?;
        Ok((
            Box::pin(OneShot::start_with(context, member, opened.server)).await?,
            stores,
            database,
        ))
    }
}
