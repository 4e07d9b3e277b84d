//! Checks that catalog files of every version stay readable.
//! `tests/compat/postgres-catalog-v1.json` and its successors never change.

#![expect(
    clippy::disallowed_methods,
    reason = "fixtures are files, and only this test looks for the switch"
)]

use super::*;
use holdfast_postgres_server::layout::{Column, FileNode, WholeReason};
use holdfast_types::ErrorCode;
use std::path::PathBuf;

/// The properties of a PostgreSQL 15 database.
const FACTS: &str = r#"{"name":"shop","owner":"app","locale":{"encoding":"UTF8","collate":"C","ctype":"C","provider":"c",
    "locale":null,"icu_rules":null,"version":null},"tablespace":"pg_default","allow_connections":true,"connection_limit":-1,
    "is_template":false,"comment":null,"grants":null,"settings":[],"search_path":"public","has_public":true,"extensions":[],
    "server_major":15}"#;

fn layout(oid: u32, handling: Handling) -> Layout {
    Layout {
        oid: Oid(oid),
        schema: "public".to_owned(),
        name: format!("t{oid}"),
        file_node: FileNode(oid + 1),
        columns: vec![Column {
            attnum: 1,
            name: "id".to_owned(),
            type_oid: Oid(23),
            typmod: -1,
            type_name: "integer".to_owned(),
            not_null: true,
            collation: None,
            as_text: false,
        }],
        key: match handling {
            Handling::Keyed => vec![0],
            _ => Vec::new(),
        },
        generated: Vec::new(),
        filter: None,
        handling,
    }
}

/// Builds a catalog with one relation for each kind of content that `version` supports.
fn catalog(version: u32) -> DatabaseCatalog {
    let named = Content::Whole {
        objects: vec!["1-2-3-0.hft".to_owned()],
    };
    let mut relations = vec![
        (layout(20_000, Handling::Keyed), Content::Base),
        (layout(20_010, Handling::Whole(WholeReason::NoKey)), named),
        (layout(20_020, Handling::Keyed), Content::Continued),
    ];
    let mut shared = Vec::new();
    if version >= 2 {
        let content = Content::Shared { object: 0 };
        relations.push((layout(20_030, Handling::Keyed), content));
        shared.push("1-2-3-1.hfs".to_owned());
    }
    if version >= 3 {
        let added = vec![AddedValue {
            attnum: 2,
            value: vec![0, 7],
        }];
        relations.push((layout(20_040, Handling::Keyed), Content::Carried { added }));
    }
    let entry = |(layout, content)| RelationEntry {
        row_estimate: None,
        layout,
        content,
        truncated: None,
        standing: RelationStamp {
            membership: (version < 4).then_some(Oid(5)),
            named: (version >= 4).then_some(NameStamp {
                name_xid: 701,
                schema_xid: 702,
                class_xid: 703,
                class: -704,
                file: FileNode(20_001),
                toast: Oid(20_002),
                is_emptied: true,
            }),
            columns: "c0ffee".to_owned(),
            key: if version >= 3 { "d 20044" } else { "" }.to_owned(),
            ..RelationStamp::default()
        },
        rows: Some(3),
        sum: None,
        changes: None,
        net_rows: (version >= 4).then_some(-2),
        equal: None,
        is_only_a_partition: false,
    };
    DatabaseCatalog {
        version,
        system_id: 7_000_000_000_000_000_001,
        timeline: 1,
        server_version: 150_010,
        database: Oid(16_384),
        facts: from_json(FACTS.as_bytes()).expect("facts"),
        hold: (version >= 4).then(|| HoldState {
            names: HoldNames::new("c1_h2", Oid(16_384)).expect("names"),
            publication: None,
        }),
        start: WalPosition(100),
        end: WalPosition(200),
        ended_at: Timestamp::from_micros(1_790_000_000_000_000),
        last_commit: None,
        server_started_at: None,
        server_address: None,
        continues: false,
        history: false,
        relations: relations.into_iter().map(entry).collect(),
        rows: vec!["1-2-3-2.hfs".to_owned()],
        has_linked_rows: version >= 5,
        shared,
        versions: Vec::new(),
        truncations: Vec::new(),
        commit_times: Vec::new(),
        transactions: Vec::new(),
        unplanned: Vec::new(),
        schema: "1-2-3-3.hfc".to_owned(),
        schema_digest: None,
        globals: "1-2-3-4.hfc".to_owned(),
        sequences: "1-2-3-5.hfc".to_owned(),
        matviews: Vec::new(),
        large_objects: LargeObjectParts {
            changed: (version >= 4).then(|| "1-2-3-6.hfc".to_owned()),
            ..LargeObjectParts::default()
        },
        partitions: Vec::new(),
        expressions: None,
        left_out: Omissions::default(),
        definitions: None,
        lacks: BTreeSet::new(),
        shapes: None,
        allowance: 0,
        mismatches: Vec::new(),
    }
}

#[test]
fn catalogs_of_every_version_are_read_and_written_as_ever() {
    for version in 1..=VERSION {
        let path = format!("../../../tests/compat/postgres-catalog-v{version}.json");
        let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(path);
        let bytes = serde_json::to_vec(&catalog(version)).expect("JSON");
        if std::env::var_os("HOLDFAST_WRITE_FIXTURES").is_some() && !path.exists() {
            std::fs::write(&path, &bytes).expect("written");
        }
        let kept = std::fs::read(&path).expect("run `cargo xtask fixtures`");
        assert_eq!(DatabaseCatalog::decode(&kept), Ok(catalog(version)));
        assert!(kept == bytes, "version {version} is written in another way");
    }
}

#[test]
fn the_servers_start_is_written_as_ever() {
    let kept = include_str!("../../../../../tests/compat/postgres-server-start-v1.json");
    let kept: serde_json::Value = serde_json::from_str(kept).expect("JSON");
    let mut today = catalog(1);
    today.server_started_at = Some(Timestamp::from_micros(1_700_000_000_000_000));
    let bytes = today.encode().expect("JSON");
    let written: serde_json::Value = serde_json::from_slice(&bytes).expect("JSON");
    assert_eq!(written["server_started_at"], kept["server_started_at"]);
    assert_eq!(DatabaseCatalog::decode(&bytes), Ok(today));
}

#[test]
fn a_newer_version_is_refused_by_its_number() {
    let bytes = format!("{{\"version\": {}, \"unheard\": 1}}", VERSION + 1);
    let fault = DatabaseCatalog::decode(bytes.as_bytes()).expect_err("unknown");
    assert_eq!(fault.code, ErrorCode::Unsupported);
    assert_eq!(DatabaseCatalog::find(&[bytes.into()], Oid(1)), Err(fault));
}

/// Each database of a server looks for its own, so decoding all would take quadratic time.
#[test]
fn a_catalog_is_found_without_decoding_the_others() {
    let mut own = catalog(1);
    let mut other = catalog(1);
    other.database = Oid(own.database.0 + 1);
    let start_of_other = other.encode().expect("JSON").slice(..200);
    let files = [start_of_other, own.encode().expect("JSON")];
    let find = |database| DatabaseCatalog::find(&files, database).map_err(|fault| fault.code);
    assert_eq!(find(other.database), Err(ErrorCode::Corrupted));
    assert_eq!(find(Oid(1)), Ok(None));
    assert_eq!(find(own.database), Ok(Some(own)));
}

#[test]
fn partitions_of_partitions_are_found() {
    let mut catalog = catalog(1);
    let attached = [(20_010, 20_000), (20_020, 20_010), (20_030, 20_010)];
    catalog.partitions = attached
        .map(|(partition, table)| (Oid(partition), Oid(table)))
        .to_vec();
    catalog.left_out.unread_ids = vec![(Oid(20_030), "public.gone".to_owned())];
    let partitions = Partitions::new(&catalog);
    let partitions_of = |parent: u32| -> Vec<u32> {
        let found = partitions.of(Oid(parent)).into_iter();
        found.map(|entry| entry.layout.oid.0).collect()
    };
    assert_eq!(partitions_of(20_000), [20_010, 20_020]);
    assert_eq!(partitions_of(20_010), [20_020]);
    assert!(partitions_of(20_020).is_empty());
    assert_eq!(partitions.unread(Oid(20_000)), ["public.gone"]);
    assert!(partitions.unread(Oid(20_020)).is_empty());
}
