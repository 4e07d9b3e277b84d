//! All stores of a collection.

use holdfast_types::{Fault, LocalityStore, Tier};
use std::collections::BTreeSet;

use super::parameters::{invalid, name};
use super::{CollectionUri, StoreLocality};

/// The stores of a collection: the default store, and those of individual localities. Its `Debug`
/// shows no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// The default store comes first. In a read-only location, the others may have been moved and
    /// need not specify their locality.
    stores: Vec<CollectionUri>,
}

impl From<CollectionUri> for Location {
    fn from(uri: CollectionUri) -> Self {
        Self { stores: vec![uri] }
    }
}

impl Location {
    /// Creates a location for writing. Exactly one store is the default, and each of the others
    /// serves one tier.
    ///
    /// # Errors
    /// `InvalidArgument` if a store does not specify its locality, if none or several are the
    /// default, or if a tier or an address occurs twice.
    pub fn to_write(stores: Vec<CollectionUri>) -> Result<Self, Fault> {
        if let [only] = stores.as_slice() {
            return match only.locality() {
                None | Some(StoreLocality::Default) => Ok(Self { stores }),
                Some(StoreLocality::Tier(tier)) => Err(invalid(format!(
                    "{} is {tier}, but there is no default store: a collection's only store must be the default",
                    name::LOCALITY
                ))),
            };
        }
        let mut defaults = Vec::new();
        let mut others = Vec::new();
        let mut tiers = BTreeSet::new();
        for store in stores {
            match store.locality() {
                None => {
                    return Err(invalid(format!(
                        "{store} has no locality: with several stores, each one needs {}",
                        name::LOCALITY
                    )));
                }
                Some(StoreLocality::Default) => defaults.push(store),
                Some(StoreLocality::Tier(tier)) => {
                    if !tiers.insert(tier.clone()) {
                        return Err(invalid(format!("there are two stores for {tier}")));
                    }
                    others.push(store);
                }
            }
        }
        let found = defaults.len();
        let [default] = defaults.as_slice() else {
            return Err(invalid(format!(
                "exactly one of the stores must have {}=default; found {found}",
                name::LOCALITY
            )));
        };
        // Stores are numbered by this order, so it must not depend on the request.
        others.sort_by(|a, b| a.locality().cmp(&b.locality()));
        let mut all = vec![default.clone()];
        all.extend(others);
        let places: BTreeSet<String> = all.iter().map(ToString::to_string).collect();
        if places.len() < all.len() {
            return Err(invalid(
                "two localities use the same store, which would mix their data".to_owned(),
            ));
        }
        Ok(Self { stores: all })
    }

    /// Creates a location for reading. The first store holds the default part. The others may be in
    /// any order, wherever they were moved.
    ///
    /// # Errors
    /// `InvalidArgument` if there is no store.
    pub fn to_read(stores: Vec<CollectionUri>) -> Result<Self, Fault> {
        if stores.is_empty() {
            return Err(invalid("the collection's location is missing".to_owned()));
        }
        let is_default = |uri: &CollectionUri| uri.locality() == Some(&StoreLocality::Default);
        let mut stores = stores;
        // Accept the backup's original URIs in any order.
        if let Some(at) = stores.iter().position(is_default) {
            stores[..=at].rotate_right(1);
        }
        Ok(Self { stores })
    }

    /// Returns the default store.
    #[must_use]
    pub fn default_store(&self) -> &CollectionUri {
        // Every constructor ensures that there is one.
        #[expect(clippy::indexing_slicing, reason = "there is always a default store")]
        &self.stores[0]
    }

    /// Returns all stores, the default first.
    #[must_use]
    pub fn stores(&self) -> &[CollectionUri] {
        &self.stores
    }

    /// Returns the tiers that have their own stores, with their addresses, ordered by store number.
    #[must_use]
    pub fn localities(&self) -> Vec<LocalityStore> {
        let others = self.stores.iter().skip(1);
        let tiers = others.filter_map(|store| match store.locality() {
            Some(StoreLocality::Tier(tier)) => Some(LocalityStore {
                tier: tier.clone(),
                address: store.to_string(),
            }),
            Some(StoreLocality::Default) | None => None,
        });
        tiers.collect()
    }

    /// Returns only the tiers. Stores that do not specify a tier are omitted.
    #[must_use]
    pub fn tiers(&self) -> Vec<Tier> {
        let localities = self.localities().into_iter();
        localities.map(|store| store.tier).collect()
    }

    /// Returns all URIs with **all secrets**, one per line, as [`Location::of_exposed`] parses
    /// them. Returns `None` if the default store's address is sufficient. Use it only to encrypt
    /// the URIs.
    #[must_use]
    pub fn expose(&self) -> Option<String> {
        if let [only] = self.stores.as_slice()
            && only.is_address()
        {
            return None;
        }
        let lines: Vec<String> = self.stores.iter().map(CollectionUri::expose).collect();
        Some(lines.join("\n"))
    }

    /// Parses the output of [`Location::expose`].
    ///
    /// # Errors
    /// As for parsing a URI.
    pub fn of_exposed(text: &str) -> Result<Self, Fault> {
        let stores: Vec<CollectionUri> = text.lines().map(str::parse).collect::<Result<_, _>>()?;
        if stores.is_empty() {
            Err(invalid("the collection's location is missing".to_owned()))
        } else {
            Ok(Self { stores })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uris(texts: &[&str]) -> Vec<CollectionUri> {
        texts.iter().map(|text| text.parse().expect(text)).collect()
    }

    #[test]
    fn several_stores_are_one_default_and_a_tier_each() {
        let location = Location::to_write(uris(&[
            "memory://us?HOLDFAST_LOCALITY=region%3Dus",
            "memory://home?COCKROACH_LOCALITY=default",
            "memory://eu?COCKROACH_LOCALITY=region%3Deu",
        ]))
        .expect("legal");
        assert_eq!(location.default_store().to_string(), "memory://home");
        let tiers: Vec<String> = location.tiers().iter().map(ToString::to_string).collect();
        assert_eq!(tiers, ["region=eu", "region=us"]);
        let exposed = location.expose().expect("more than an address");
        assert_eq!(Location::of_exposed(&exposed).expect("legible"), location);
        for (texts, why) in [
            (
                &["memory://a?HOLDFAST_LOCALITY=region%3Deu"][..],
                "no default",
            ),
            (
                &["memory://a", "memory://b?HOLDFAST_LOCALITY=default"],
                "has no locality",
            ),
            (
                &[
                    "memory://a?HOLDFAST_LOCALITY=a%3Db",
                    "memory://b?HOLDFAST_LOCALITY=c%3Dd",
                ],
                "found 0",
            ),
            (
                &[
                    "memory://a?HOLDFAST_LOCALITY=default",
                    "memory://b?HOLDFAST_LOCALITY=default",
                ],
                "found 2",
            ),
            (
                &[
                    "memory://a?HOLDFAST_LOCALITY=default",
                    "memory://b?HOLDFAST_LOCALITY=c%3Dd",
                    "memory://c?HOLDFAST_LOCALITY=c%3Dd",
                ],
                "two stores for c=d",
            ),
            (
                &[
                    "memory://a?HOLDFAST_LOCALITY=default",
                    "memory://a?HOLDFAST_LOCALITY=c%3Dd",
                ],
                "use the same store",
            ),
        ] {
            let fault = Location::to_write(uris(texts)).expect_err(why);
            assert!(fault.message.contains(why), "{fault}");
        }
    }

    #[test]
    fn stores_that_are_read_come_in_any_order_but_the_default_first() {
        let read = |texts: &[&str]| Location::to_read(uris(texts)).expect("legal");
        let plain = read(&["memory://new", "memory://moved"]);
        assert_eq!(plain.default_store().to_string(), "memory://new");
        let said = read(&[
            "memory://eu?HOLDFAST_LOCALITY=region%3Deu",
            "memory://home?HOLDFAST_LOCALITY=default",
        ]);
        assert_eq!(said.default_store().to_string(), "memory://home");
        assert_eq!(said.stores().len(), 2);
        assert!(Location::to_read(Vec::new()).is_err());
    }

    #[test]
    fn an_address_needs_no_sealing() {
        let location = |text: &str| Location::from(text.parse::<CollectionUri>().expect(text));
        assert_eq!(location("file:///x").expose(), None);
        assert_eq!(
            location("s3://b?AWS_ENDPOINT=http%3A%2F%2Fh").expose(),
            None
        );
        assert!(location("s3://b?AUTH=implicit").expose().is_some());
    }
}
