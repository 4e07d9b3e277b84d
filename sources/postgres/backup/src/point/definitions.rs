//! A database's definitions under a point's snapshot, and how each table gets its rows.

use bytes::Bytes;
use holdfast_postgres_layer::catalog::{
    Content, DatabaseCatalog, LargeObjectParts, RelationEntry, RelationStamp,
};
use holdfast_postgres_layer::lineage::broken;
use holdfast_postgres_layer::omissions::Omissions;
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::definition_marks::DefinitionState;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_schema::sequences::{self, SequenceFacts};
use holdfast_postgres_schema::system_catalog::{self, RelationFacts};
use holdfast_postgres_schema::{DumpExclusions, DumpOptions, MaterializedView, expressions};
use holdfast_postgres_server::layout::{Handling, Layout, Oid};
use holdfast_postgres_server::session::{LockBackoff, Purpose, Session};
use holdfast_postgres_server::value_shape::read_recorded_shapes;
use holdfast_source::LoggedFollow;
use holdfast_types::{Fault, Target, TargetIndex, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::base::PointBase;
use super::meter::Meter;
use super::table_reads::{TableToScan, read_traits};
use super::{FollowedServer, large_objects, sample};
use crate::catalog_memory::{CatalogMemory, SchemaInputs};
use crate::late_ddl::ColumnTypes;
use crate::omissions::OmittedObjects;
use crate::preflight::relation::{advise_identity, explain_whole};
use crate::settle::standby_source;
use crate::unreadable_objects::UnreadRelation;
use crate::yielding_dump::dump_yielding;

/// Hashes what a schema prints of roles and tablespaces, and what decides the role's rights.
const SHARED_DIGEST: &str = "SELECT sum(pg_catalog.hashtextextended(x, 0))::text FROM (
SELECT ROW(oid, rolname, rolsuper, rolinherit, rolbypassrls)::text FROM pg_catalog.pg_roles
UNION ALL SELECT xmin::text FROM pg_catalog.pg_auth_members
UNION ALL SELECT ROW(oid, spcname)::text FROM pg_catalog.pg_tablespace) AS shared(x)";

/// A digest of the system catalogs. While the digest stays the same, no definition has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CatalogDigest {
    own: String,
    shared: String,
}

/// Completes the digest of the database's `own` catalogs.
pub(super) async fn digest(session: &Session, own: String) -> Result<CatalogDigest, Fault> {
    Ok(CatalogDigest {
        own,
        shared: session.query_one(SHARED_DIGEST, &[]).await?.get(0),
    })
}

/// The parts of a point that only DDL can change.
pub(super) struct PointDefinitions {
    pub(super) digest: CatalogDigest,
    marks: DefinitionState,
    exclusions: DumpExclusions,
    /// The point's catalog, which starts at the end of its layer.
    pub(super) catalog: DatabaseCatalog,
    /// The stored form of the catalog, which is empty until the catalog is first encoded.
    encoded: Bytes,
    pub(super) scanned: Vec<TableToScan>,
    /// By `schema.table`, the statements after which tables would need no scan.
    pub(super) remedies: BTreeMap<String, String>,
    /// `None` if the role may not read `pg_largeobject`.
    pub(super) large_object_pages: Option<TableToScan>,
    /// The tables whose sums can be compared with a restore's.
    pub(super) sampled: Vec<Layout>,
    pub(super) sequences: Vec<SequenceFacts>,
    pub(super) types: ColumnTypes,
}

impl PointDefinitions {
    /// Reads the definitions under the session's snapshot.
    pub(super) async fn read(
        catalogs: &CatalogMemory,
        session: &Session,
        request: &LoggedFollow,
        base: &mut PointBase,
        digest: CatalogDigest,
    ) -> Result<Self, Fault> {
        let then = &base.layer.catalog;
        let name = then.facts.name.clone();
        let mut relations =
            system_catalog::read_measuring(session, then.plugin(), |_| false).await?;
        let omitted = Box::pin(find_omitted(session, request, base, &relations)).await?;
        let by_number = then.covered_by_number();
        let covered = covered_relations(&request.target, &name, &by_number, &relations);
        relations
            .retain(|facts| covered.contains(&facts.layout.oid) && !omitted.has(facts.layout.oid));
        let layouts: Vec<_> = relations.iter().map(|facts| &facts.layout).collect();

        let hold = then
            .hold
            .as_ref()
            .ok_or_else(|| broken("a layer has no hold"))?;
        let mut stamps = catalogs
            .read_stamps(
                session,
                &digest.own,
                hold.names.publication_for(then.plugin()),
                &hold.names.slot,
            )
            .await?;
        let marks = DefinitionState {
            taken_at: Timestamp::default(),
            snapshot: String::new(),
            objects: catalogs.read_marks(session, &digest.own).await?,
            excluded: omitted.excluded_keys(),
        };
        let logged = base.find_logged(session, &layouts, &stamps, &marks).await?;

        let with_rows = || {
            relations
                .iter()
                .filter(|facts| facts.layout.handling.has_rows())
        };
        let scanned = with_rows().filter(|facts| !logged.contains_key(&facts.layout.oid));
        let oids = scanned.clone().map(|facts| facts.layout.oid.0).collect();
        let traits = read_traits(session, oids).await?;
        let scanned = scanned.map(|facts| {
            let stamp = stamps.relations.remove(&facts.layout.oid);
            TableToScan {
                stamp: stamp.map(|stamp| stamp.standing).unwrap_or_default(),
                traits: traits.get(&facts.layout.oid).copied().unwrap_or_default(),
                advice: advise(facts, &session.info().user),
                layout: facts.layout.clone(),
            }
        });
        let scanned = scanned.collect();

        let tables = layouts.iter().map(|layout| layout.display_name()).collect();
        let target = TargetIndex::of(&request.target);
        let mut sequences = sequences::list(session).await?;
        sequences.retain(|facts| {
            !facts.is_elsewhere && omitted.covers_sequence(&target, &name, &tables, facts)
        });
        let sampled = with_rows().filter(|facts| sample::is_comparable(&facts.layout));
        let entries = layouts
            .iter()
            .map(|layout| entry_of(layout, &logged))
            .collect();
        Ok(Self {
            digest,
            marks,
            exclusions: omitted.dump_exclusions(),
            catalog: read_catalog(session, &base.layer.catalog, entries, omitted.left_out).await?,
            encoded: Bytes::new(),
            scanned,
            remedies: with_rows()
                .filter_map(|facts| {
                    Some((
                        facts.layout.qualified_name().to_string(),
                        advise_identity(facts)?,
                    ))
                })
                .collect(),
            large_object_pages: large_objects::find_pages(session).await?,
            sampled: sampled.map(|facts| facts.layout.clone()).collect(),
            sequences,
            types: ColumnTypes::of(session, layouts).await?,
        })
    }

    pub(super) fn count_objects(&self) -> usize {
        self.marks.objects.len()
    }

    /// Returns the stored form of the catalog, with the names of these objects.
    pub(super) fn encode_catalog(&mut self, schema: &str, globals: &str) -> Result<Bytes, Fault> {
        let catalog = &mut self.catalog;
        if catalog.schema != schema || catalog.globals != globals {
            catalog.schema = schema.to_owned();
            catalog.globals = globals.to_owned();
            self.encoded = catalog.encode()?;
        }
        Ok(self.encoded.clone())
    }
}

/// Determines the omitted objects. A table that the layer lacks stays omitted until the next one.
async fn find_omitted(
    session: &Session,
    request: &LoggedFollow,
    base: &PointBase,
    relations: &[RelationFacts],
) -> Result<OmittedObjects, Fault> {
    let name = &base.layer.catalog.facts.name;
    let left_out = &base.layer.catalog.left_out;
    let mut omitted =
        OmittedObjects::find(session, &request.target, &left_out.exclude, name).await?;
    let reasons = left_out.unread_ids.iter();
    let reasons = reasons.map(|(oid, table)| (*oid, left_out.unread.get(table)));
    let mut faults: BTreeMap<_, _> = reasons
        .map(|(oid, why)| (oid, Fault::precondition(why.cloned().unwrap_or_default())))
        .collect();
    faults.extend(
        base.unreadable
            .iter()
            .map(|table| (table.layout.oid, table.fault.clone())),
    );
    let mut unread = Vec::new();
    for RelationFacts { layout, .. } in relations {
        if let Some(fault) = faults.remove(&layout.oid)
            && !omitted.has(layout.oid)
        {
            unread.push(UnreadRelation {
                layout: layout.clone(),
                fault,
                page: None,
            });
        }
    }
    if !unread.is_empty() {
        omitted.add(session, &request.target, name, unread).await?;
    }
    Ok(omitted)
}

/// Says why a table is scanned, and what would end that.
fn advise(facts: &RelationFacts, role: &str) -> String {
    let Handling::Whole(reason) = facts.layout.handling else {
        return "it is new or altered, until the next incremental".to_owned();
    };
    match explain_whole(facts, reason, role) {
        (why, Some(remedy)) => format!("{why}; run {remedy}"),
        (why, None) => why,
    }
}

fn entry_of(layout: &Layout, logged: &BTreeMap<Oid, Content>) -> RelationEntry {
    RelationEntry {
        content: match (layout.handling.has_rows(), logged.get(&layout.oid)) {
            (false, _) => Content::Definition,
            (true, Some(content)) => content.clone(),
            (true, None) => Content::Whole {
                objects: Vec::new(),
            },
        },
        layout: layout.clone(),
        truncated: None,
        standing: RelationStamp::default(),
        rows: None,
        row_estimate: None,
        sum: None,
        changes: None,
        net_rows: None,
        equal: None,
        is_only_a_partition: false,
    }
}

async fn read_catalog(
    session: &Session,
    base: &DatabaseCatalog,
    relations: Vec<RelationEntry>,
    left_out: Omissions,
) -> Result<DatabaseCatalog, Fault> {
    let shapes = read_recorded_shapes(session, relations.iter().map(|entry| &entry.layout)).await?;
    Ok(DatabaseCatalog {
        shapes: Some(shapes),
        lacks: BTreeSet::new(),
        allowance: 0,
        mismatches: Vec::new(),
        version: 0,
        system_id: base.system_id,
        timeline: base.timeline,
        server_version: session.info().version,
        database: base.database,
        facts: DatabaseFacts::capture(session).await?,
        hold: base.hold.clone(),
        start: base.end,
        end: base.end,
        ended_at: base.ended_at,
        last_commit: None,
        server_started_at: None,
        server_address: None,
        continues: true,
        history: false,
        relations,
        rows: Vec::new(),
        has_linked_rows: false,
        shared: Vec::new(),
        versions: Vec::new(),
        truncations: Vec::new(),
        commit_times: Vec::new(),
        transactions: Vec::new(),
        unplanned: Vec::new(),
        schema: String::new(),
        schema_digest: None,
        globals: String::new(),
        sequences: String::new(),
        matviews: MaterializedView::capture(session).await?,
        large_objects: LargeObjectParts::default(),
        partitions: system_catalog::partitions(session).await?,
        expressions: Some(expressions::capture(session).await?),
        left_out,
        definitions: None,
    })
}

/// A stored schema, and all that it depends on.
pub(super) struct DumpedSchema {
    pub(super) object: String,
    inputs: Arc<SchemaInputs>,
}

impl SchemaInputs {
    fn fit(&self, now: &PointDefinitions) -> bool {
        self.shared == now.digest.shared
            && self.left_out == now.catalog.left_out
            && now.marks.changed_since(&self.marks).is_empty()
    }
}

impl DumpedSchema {
    pub(super) fn fits(&self, now: &PointDefinitions) -> bool {
        self.inputs.fit(now)
    }

    /// Stores the schema as the snapshot of `control` has it. It is dumped, unless an earlier follower has done that.
    pub(super) async fn dump(
        server: &FollowedServer,
        target: &Target,
        control: &Session,
        exported: Option<&str>,
        now: &PointDefinitions,
        meter: &mut Meter<'_>,
    ) -> Result<Self, Fault> {
        let member = &server.member;
        let known = member.catalogs.find_schema(control, &now.digest.own);
        let is_same = |inputs: &SchemaInputs| inputs.fit(now) && inputs.target == *target;
        if let Some((inputs, archive)) = known.filter(|(inputs, _)| is_same(inputs)) {
            let object = meter.put(archive).await?;
            return Ok(Self { object, inputs });
        }
        let info = control.info();
        let asked = meter.now();
        let tool = member.dump_tool_for(info.major(), &now.exclusions).await?;
        let turn = member.dumping.lock().await;
        let dsn = tool.prepare_login(&member.env, &server.dsn).await?;
        meter.refund(meter.now().saturating_sub(asked));
        let began = meter.cost();
        meter.add_schema_work(now.count_objects());
        let options = DumpOptions::of_database(info, exported, now.exclusions.clone());
        let archive = dump_yielding(&tool, &dsn, &options, control, LockBackoff::none()).await?;
        drop(turn);
        if exported.is_none() {
            let present = server.connect(Purpose::Control).await?;
            standby_source::check_dump(&archive, control, &present).await?;
        }
        server.check_names(control).await?;
        meter.note(began, "the schema", "it is large, or changes often");
        let inputs = Arc::new(SchemaInputs {
            target: target.clone(),
            marks: now.marks.clone(),
            shared: now.digest.shared.clone(),
            left_out: now.catalog.left_out.clone(),
        });
        let archive = Bytes::from(archive);
        member.catalogs.keep_schema(
            control,
            &now.digest.own,
            Arc::clone(&inputs),
            archive.clone(),
        );
        let object = meter.put(archive).await?;
        Ok(Self { object, inputs })
    }
}
