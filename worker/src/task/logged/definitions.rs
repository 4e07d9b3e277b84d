//! Reads the object definitions of a backup, which only its source can interpret.

use bytes::Bytes;
use holdfast_proto::to_json;
use holdfast_source::{Definitions, LoggedSource, ObjectDefinition};
use holdfast_types::{Fault, RestoreSpec};

use crate::bounds::CHECK_BYTES;
use crate::core::Core;
use crate::task::restore::check::open_without_job;

/// Returns the definitions as of the last layer that a restore would read, as the JSON of
/// [`Definitions`].
pub(crate) async fn definitions(
    shared: &Core,
    source: &dyn LoggedSource,
    spec: &RestoreSpec,
    member: u32,
) -> Result<Bytes, Fault> {
    let layer_reader = open_without_job(shared, spec, member).await?;
    Ok(encode_definitions(
        source.definitions(&layer_reader).await?,
        CHECK_BYTES,
    ))
}

/// Encodes as many leading definitions as fit into about `max_bytes` bytes.
fn encode_definitions(objects: Vec<ObjectDefinition>, max_bytes: usize) -> Bytes {
    let count = objects.len();
    let mut remaining = max_bytes;
    let fits = |object: &ObjectDefinition| {
        let rest = remaining.checked_sub(to_json(object).len() + 1);
        remaining = rest.unwrap_or_default();
        rest.is_some()
    };
    let objects: Vec<_> = objects.into_iter().take_while(fits).collect();
    to_json(&Definitions {
        left_out: (count - objects.len()) as u64,
        objects,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_are_listed_as_there_is_room_for() {
        let object = |number: usize| ObjectDefinition {
            name: format!("t{number}"),
            statement: "x".repeat(100),
            ..ObjectDefinition::default()
        };
        let objects: Vec<_> = (0..50).map(object).collect();
        let read = |bytes: &Bytes| -> Definitions {
            holdfast_proto::from_json(bytes, "definitions").expect("legible")
        };
        let all = read(&encode_definitions(objects.clone(), 1 << 20));
        assert_eq!((all.objects.len(), all.left_out), (50, 0));
        let short = encode_definitions(objects, 3000);
        assert!(short.len() < 3100, "{} bytes", short.len());
        let short = read(&short);
        assert_eq!(short.objects.len() as u64 + short.left_out, 50);
        assert!(short.objects.len() > 5);
    }
}
