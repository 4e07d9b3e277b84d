//! `holdfast copy`.

use holdfast_client::v1;
use holdfast_types::Fault;

use crate::args::{CopyArgs, first_and_others};
use crate::collection_api::CollectionApi;
use crate::context::{AccessMode, Context};
use crate::exit::Exit;
use crate::follow::announce;
use crate::requests::fields::wire_text;
use crate::requests::known_backups::resolve_source_name;

pub(super) async fn run(context: &Context, arguments: CopyArgs) -> Result<Exit, Fault> {
    let from = [vec![arguments.from], arguments.also].concat();
    let from = resolve_source_name(context, from).await?;
    let to = [vec![arguments.to], arguments.also_to].concat();
    let is_of_cluster = arguments.detach
        || arguments.request_key.is_some()
        || arguments.execution_locality.is_some();
    // A copy counts as a read. It only adds objects, so it cannot conflict with a cluster's work.
    let access = if is_of_cluster {
        AccessMode::OfCluster
    } else {
        AccessMode::Read
    };
    let both = [from.as_slice(), &to].concat();
    let mut api = CollectionApi::choose(context, &both, arguments.local, access).await?;
    let copying = async {
        let (from, more_from) = first_and_others(api.uris(context, &from)?);
        let (to, more_to) = first_and_others(api.uris(context, &to)?);
        let request = v1::SubmitCopyRequest {
            request_key: arguments.request_key.unwrap_or_default(),
            from,
            more_from,
            to,
            more_to,
            chains: arguments.subdir,
            merge_localities: arguments.merge_localities,
            execution_locality: wire_text(arguments.execution_locality),
        };
        let submitted = api.api().submit_copy(request).await?;
        let job = submitted.job;
        announce(context, submitted, arguments.detach);
        if arguments.detach {
            Ok(Exit::Ok)
        } else {
            api.follow(context, job).await
        }
    };
    let result = Box::pin(copying).await;
    api.end(context).await;
    result
}
