//! How fields appear in JSON. `build/json.rs` assigns these functions to fields.

use holdfast_types::{BackupOptions, Options};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;

use crate::v1;

type Written<S> = Result<<S as Serializer>::Ok, <S as Serializer>::Error>;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(crate) fn null_if_default<T, S>(value: &T, out: S) -> Written<S>
where
    T: Default + PartialEq + Serialize,
    S: Serializer,
{
    (!is_default(value)).then_some(value).serialize(out)
}

pub(crate) fn null_if_negative<S: Serializer>(value: &f64, out: S) -> Written<S> {
    (*value >= 0.0).then_some(value).serialize(out)
}

/// Ids are strings, because they are too large for the integers of many JSON readers.
pub(crate) fn id<S: Serializer>(id: &u64, out: S) -> Written<S> {
    out.collect_str(id)
}

pub(crate) fn id_or_null<S: Serializer>(id: &u64, out: S) -> Written<S> {
    (*id != 0).then(|| id.to_string()).serialize(out)
}

pub(crate) fn id_or_empty<S: Serializer>(id: &u64, out: S) -> Written<S> {
    match id {
        0 => out.serialize_str(""),
        id => out.collect_str(id),
    }
}

pub(crate) fn ids<S: Serializer>(ids: &[u64], out: S) -> Written<S> {
    out.collect_seq(ids.iter().map(u64::to_string))
}

pub(crate) fn sorted<'a, V: Serialize + 'a, S: Serializer>(
    map: impl IntoIterator<Item = (&'a String, &'a V)>,
    out: S,
) -> Written<S> {
    map.into_iter().collect::<BTreeMap<_, _>>().serialize(out)
}

pub(crate) fn or_default<S: Serializer>(target: &Option<v1::Target>, out: S) -> Written<S> {
    target.clone().unwrap_or_default().serialize(out)
}

/// A list of options as SQL writes them.
pub(crate) fn as_sql<S: Serializer>(options: &Option<v1::JobOptions>, out: S) -> Written<S> {
    let options = v1::JobOptions::read::<BackupOptions>(options.as_ref());
    options.unwrap_or_default().given().serialize(out)
}
