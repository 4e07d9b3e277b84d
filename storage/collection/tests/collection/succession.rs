//! Tests the record of retention, which a schedule's change and its expiry write at the same time.

use holdfast_collection::{CollectionStore, StoreProvider, SystemStores};
use holdfast_env::Env;
use holdfast_types::{Digest, Keep, Millis};
use std::cell::Cell;
use std::sync::Arc;

fn keep_days(days: u64) -> Keep {
    Keep {
        age: Some(Millis(days * 86_400_000)),
        ..Keep::default()
    }
}

async fn open_store() -> CollectionStore {
    let env = Env::system();
    let provider: Arc<dyn StoreProvider> = Arc::new(SystemStores::new(Arc::clone(&env.disk)));
    let uri = "memory://succession".parse().expect("legal");
    let store = CollectionStore::open(&provider, &uri, &env).await;
    store.expect("opens")
}

#[tokio::test]
async fn a_retention_that_changes_while_it_is_recorded_does_not_stay_the_newest() {
    let store = open_store().await;
    let lineage = Digest::of(b"shop");
    let days = Cell::new(14);
    let current = || Some(keep_days(days.replace(90)));
    let recorded = store.record_retention(lineage, current).await;
    assert_eq!(recorded, Ok(()));
    assert_eq!(store.read_retention(lineage).await, Ok(Some(keep_days(90))));

    let recorded = store.record_retention(lineage, || None).await;
    assert_eq!(recorded, Ok(()));
    assert_eq!(store.read_retention(lineage).await, Ok(Some(keep_days(90))));
}
