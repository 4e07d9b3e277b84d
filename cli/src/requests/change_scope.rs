//! Turns the arguments that `changes` and `undo` share into a request.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{AsOf, Fault, MemberName};

use super::fields::{print_resolved_time, wire_text};
use super::known_backups::resolve_source_name;
use crate::args::{CollectionArg, ONLY_MEMBER, RawAddress, ScopeArgs};
use crate::context::Context;
use crate::one_shot::{OneShot, open_server, read_server};

impl ScopeArgs {
    /// Builds the scope. `stores` are the URIs of its collection.
    pub(crate) async fn wire(
        &self,
        context: &Context,
        api: &dyn ControlApi,
        stores: Vec<String>,
    ) -> Result<v1::ChangeScope, Fault> {
        let chosen = self.source.resolve(context, api, stores).await?;
        print_resolved_time(context, "since", self.since);
        print_resolved_time(context, "until", self.until);
        // A plan and its job must mean the same period.
        let now = context.env.clock.now();
        let time = |time: Option<AsOf>| {
            time.map(|time| time.instant(now).map(|at| at.wall))
                .transpose()
                .map(wire_text)
        };
        let ids = self.transaction.iter().flat_map(|list| &list.0);
        let ids: Vec<String> = ids.map(ToString::to_string).collect();
        let (collection, more_collections) = chosen.stores;
        Ok(v1::ChangeScope {
            collection,
            more_collections,
            encryption: chosen.keys,
            member: self.source.member.clone().unwrap_or_default(),
            database: chosen.database.unwrap_or_default(),
            tables: self.table.clone(),
            since: time(self.since)?,
            until: time(self.until)?,
            transaction: ids.join(","),
            continuation: String::new(),
        })
    }

    /// Starts a cluster in this process whose only source is a server. Also returns the URIs of the
    /// collection, and the database that the address names.
    pub(crate) async fn start_here(
        &self,
        context: &Context,
        server: &RawAddress,
    ) -> Result<(OneShot, Vec<String>, Option<String>), Fault> {
        let typed = resolve_source_name(context, self.source.typed()).await?;
        let stores = typed
            .iter()
            .map(CollectionArg::uri)
            .collect::<Result<_, _>>()?;
        let member: MemberName = self
            .source
            .member
            .as_deref()
            .unwrap_or(ONLY_MEMBER)
            .parse()?;
        let mut server = read_server(context, server, None).await?;
        let database = server.database.clone();
        let opened = Box::pin(open_server(context, &mut server)).await?;
        Ok((
            Box::pin(OneShot::start_with(context, member, opened.server, None)).await?,
            stores,
            database,
        ))
    }
}
