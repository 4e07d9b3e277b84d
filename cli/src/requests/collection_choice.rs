//! Finds the collection that a command names by its place, or by what it has backups of.

use holdfast_client::{ControlApi, v1};
use holdfast_types::Fault;

use super::known_backups::{find_named, resolve_source_name};
use crate::args::{CollectionArg, CollectionChoice, StoreUris, first_and_others};
use crate::collection_api::CollectionApi;
use crate::context::{AccessMode, Context};
use crate::keys;

/// A collection, and what a request needs to read it.
pub(crate) struct ChosenCollection {
    pub(crate) stores: StoreUris,
    pub(crate) keys: Option<v1::EncryptionKeys>,
    pub(crate) database: Option<String>,
}

impl CollectionChoice {
    /// Returns the stores, if every word is the place of one.
    pub(crate) fn typed(&self) -> Vec<CollectionArg> {
        let first = self.what.iter().cloned().map(CollectionArg::from);
        first.chain(self.from.clone()).collect()
    }

    /// Returns the stores. There are none if the cluster must find them by a name.
    pub(crate) fn collection(&self, context: &Context) -> Vec<CollectionArg> {
        let is_place = |what: &String| what.contains(['/', ':']) || what.starts_with(['.', '~']);
        if self.what.as_ref().is_some_and(is_place) || context.lacks_cluster() {
            self.typed()
        } else {
            self.from.clone()
        }
    }

    /// Chooses between the cluster and this process, and runs `read` with the URIs of the stores.
    pub(crate) async fn read<T>(
        &self,
        context: &Context,
        local: bool,
        read: impl AsyncFnOnce(&dyn ControlApi, Vec<String>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let collection = if local {
            self.typed()
        } else {
            self.collection(context)
        };
        let collection = resolve_source_name(context, collection).await?;
        let access = if collection.is_empty() {
            AccessMode::OfCluster
        } else {
            AccessMode::Read
        };
        let api = CollectionApi::choose(context, &collection, local, access).await?;
        let reading = async { read(api.api(), api.uris(context, &collection)?).await };
        let result = Box::pin(reading).await;
        api.end(context).await;
        result
    }

    /// Reads the keys, and asks the cluster for the stores if there are none.
    pub(crate) async fn resolve(
        &self,
        context: &Context,
        api: &dyn ControlApi,
        mut stores: Vec<String>,
    ) -> Result<ChosenCollection, Fault> {
        let mut database = self.database.clone();
        let given = keys::read_given_keys(context, &self.keys, self.schedule_keys).await?;
        if let (Some(name), true) = (&self.what, stores.is_empty()) {
            let hint = format!("to read a directory without a cluster, write ./{name}");
            let found = find_named(context, api, name, Some("--from")).await;
            let (found, is_source) =
                found.map_err(|fault| context.add_cluster_hint(fault, &hint))?;
            stores = found;
            database = database.or((!is_source).then(|| name.clone()));
        }
        let stores = first_and_others(stores);
        let mut keys = keys::choose_keys(api, given, &stores.0).await;
        if keys.is_none() && self.collection(context).is_empty() && context.may_have_cluster().await
        {
            keys = keys::read_passphrase_of_protect(context, &stores.0).await?;
        }
        Ok(ChosenCollection {
            keys,
            stores,
            database,
        })
    }
}
