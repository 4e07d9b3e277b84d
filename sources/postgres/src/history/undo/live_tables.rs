//! Reads the present definitions of the tables that an undo writes to.

use holdfast_types::Fault;

use crate::layer::catalog::DatabaseCatalog;
use crate::server::identifier::{literal, qualified};
use crate::server::layout::{Column, Layout, Oid};
use crate::server::session::Session;

const IDENTITY: &str = "SELECT s.system_identifier, d.oid FROM pg_catalog.pg_control_system() s, pg_catalog.pg_database d
    WHERE d.datname = pg_catalog.current_database()";

/// Prefers the table with the OID. Without a key to a constraint, an internal trigger is a partition's
/// copy of a user's.
const TABLE: &str = "SELECT c.oid, n.nspname::text, c.relname::text,
    ARRAY(SELECT c.oid UNION SELECT relid::oid FROM pg_partition_ancestors(c.oid)),
    ARRAY(SELECT tgenabled::text FROM pg_trigger WHERE tgrelid = c.oid AND (NOT tgisinternal OR tgconstraint = 0)
        UNION SELECT ev_enabled::text FROM pg_rewrite WHERE ev_class = c.oid),
    ARRAY(SELECT it FROM unnest(ARRAY['INSERT', 'UPDATE', 'DELETE']) it WHERE NOT has_table_privilege(c.oid, it))
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r' AND (c.oid = $1 OR n.nspname = $2 AND c.relname = $3) ORDER BY c.oid <> $1 LIMIT 1";

const COLUMNS: &str = "SELECT attnum, attname::text, atttypid, atttypmod, format_type(atttypid, atttypmod), attnotnull,
    attgenerated <> '', attidentity = 'a', atthasdef OR attidentity <> ''
    FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

/// The operator `o`, and the casts to its two types, as the server's own checks of foreign keys have them.
const EQUALITY: &str = "format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname),
    (SELECT CASE typtype WHEN 'p' THEN '' ELSE '::' || format_type(oid, -1) END FROM pg_type WHERE oid = o.oprleft),
    (SELECT CASE typtype WHEN 'p' THEN '' ELSE '::' || format_type(oid, -1) END FROM pg_type WHERE oid = o.oprright)";

const UNIQUE_INDEXES: &str = "c.relname::text, pg_get_expr(i.indpred, i.indrelid), pg_get_indexdef(c.oid, k, false), i.indkey[k - 1]
    FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid CROSS JOIN generate_series(1, i.indnkeyatts) k
    JOIN pg_opclass oc ON oc.oid = i.indclass[k - 1]
    JOIN pg_amop a ON (a.amopfamily, a.amoplefttype, a.amoprighttype, a.amopstrategy) = (oc.opcfamily, oc.opcintype, oc.opcintype, 3)
    JOIN pg_operator o ON o.oid = a.amopopr
    WHERE i.indrelid = $1 AND i.indisunique AND i.indisvalid AND NOT i.indisexclusion ORDER BY c.oid, k";

const FOREIGN_KEYS: &str = "f.oid, pa.attname::text, ca.attname::text,
    p.oid, pn.nspname::text, p.relname::text, p.relkind = 'p', c.oid, cn.nspname::text, c.relname::text, c.relkind = 'p'
    FROM pg_constraint f CROSS JOIN generate_subscripts(f.conkey, 1) k JOIN pg_operator o ON o.oid = f.conpfeqop[k]
    JOIN pg_class p ON p.oid = f.confrelid JOIN pg_namespace pn ON pn.oid = p.relnamespace
    JOIN pg_class c ON c.oid = f.conrelid JOIN pg_namespace cn ON cn.oid = c.relnamespace
    JOIN pg_attribute pa ON (pa.attrelid, pa.attnum) = (p.oid, f.confkey[k])
    JOIN pg_attribute ca ON (ca.attrelid, ca.attnum) = (c.oid, f.conkey[k])
    WHERE f.contype = 'f' AND f.conparentid = 0 AND (p.oid = ANY ($1) OR c.oid = ANY ($1))
    AND to_jsonb(f) ->> 'conenforced' IS DISTINCT FROM 'false' ORDER BY f.oid, k";

const SEQUENCES: &str = "SELECT a.attname::text, s.seqrelid::regclass::text, s.seqincrement
    FROM pg_depend d JOIN pg_sequence s ON s.seqrelid = d.objid JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
    WHERE d.classid = 'pg_class'::regclass AND d.refclassid = d.classid AND d.refobjid = ANY ($1) AND d.deptype IN ('a', 'i')
    AND a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)";

/// How two values are compared, whatever the search path.
#[derive(Debug, Clone)]
pub(super) struct Equality {
    operator: String,
    casts: [String; 2],
}

impl Equality {
    /// Reads the first three columns.
    fn of(row: &tokio_postgres::Row) -> Self {
        Self {
            operator: row.get(0),
            casts: [row.get(1), row.get(2)],
        }
    }

    pub(super) fn compare(&self, left: &str, right: &str) -> String {
        format!(
            "{left}{} {} {right}{}",
            self.casts[0], self.operator, self.casts[1]
        )
    }
}

#[derive(Debug)]
pub(super) struct LiveColumn {
    pub(super) column: Column,
    pub(super) is_generated: bool,
    /// `GENERATED ALWAYS AS IDENTITY`, which no update may set.
    pub(super) is_fixed: bool,
    pub(super) has_default: bool,
}

#[derive(Debug)]
pub(super) struct UniqueIndex {
    pub(super) name: String,
    pub(super) predicate: Option<String>,
    /// Each expression, with its column's number or zero.
    pub(super) parts: Vec<(String, i16, Equality)>,
}

/// A sequence that a column owns.
#[derive(Debug)]
pub(super) struct OwnedSequence {
    pub(super) column: String,
    /// Quoted and qualified.
    pub(super) name: String,
    pub(super) increment: i64,
}

/// A table or partition of the live database.
#[derive(Debug)]
pub(super) struct LiveTable {
    pub(super) oid: Oid,
    /// Whether it is the table of the backup itself, so that its columns have kept their numbers.
    pub(super) is_original: bool,
    /// For messages.
    pub(super) name: String,
    /// For statements.
    pub(super) quoted: String,
    /// The table itself, and those that it is a partition of.
    pub(super) ancestors: Vec<u32>,
    pub(super) columns: Vec<LiveColumn>,
    pub(super) unique_indexes: Vec<UniqueIndex>,
    pub(super) sequences: Vec<OwnedSequence>,
    /// Whether it has triggers or rules that fire for the application's changes.
    pub(super) has_triggers: bool,
    /// Whether it has any that fire although triggers are silenced.
    pub(super) has_replica_triggers: bool,
    pub(super) missing_privileges: Vec<String>,
}

/// Returns whether the session is in the database that was backed up, or in a physical copy of it.
pub(super) async fn is_same_database(
    session: &Session,
    catalog: &DatabaseCatalog,
) -> Result<bool, Fault> {
    let row = session.attempt(session.query_one(IDENTITY, &[])).await?;
    Ok(row.is_ok_and(|row| {
        (row.get::<_, i64>(0).cast_unsigned(), Oid(row.get(1)))
            == (catalog.system_id, catalog.database)
    }))
}

impl LiveTable {
    /// Finds a table by its OID if the database is the same, and otherwise by its name.
    pub(super) async fn read(
        session: &Session,
        layout: &Layout,
        is_same: bool,
    ) -> Result<Option<Self>, Fault> {
        let original = if is_same { layout.oid.0 } else { 0 };
        let Some(row) = session
            .query(TABLE, &[&original, &layout.schema, &layout.name])
            .await?
            .pop()
        else {
            return Ok(None);
        };
        let (oid, schema, name): (u32, &str, &str) = (row.get(0), row.get(1), row.get(2));
        let (ancestors, triggers): (Vec<u32>, Vec<&str>) = (row.get(3), row.get(4));
        let columns = session
            .query(COLUMNS, &[&oid])
            .await?
            .into_iter()
            .map(|row| LiveColumn {
                column: Column {
                    attnum: row.get(0),
                    name: row.get(1),
                    type_oid: Oid(row.get(2)),
                    typmod: row.get(3),
                    type_name: row.get(4),
                    collation: None,
                    not_null: row.get(5),
                    as_text: false,
                },
                is_generated: row.get(6),
                is_fixed: row.get(7),
                has_default: row.get(8),
            });
        let sequences = session.query(SEQUENCES, &[&ancestors]).await?.into_iter();
        Ok(Some(Self {
            oid: Oid(oid),
            is_original: oid == original,
            name: format!("{schema}.{name}"),
            quoted: qualified(schema, name),
            columns: columns.collect(),
            unique_indexes: read_unique_indexes(session, oid).await?,
            sequences: sequences
                .map(|row| OwnedSequence {
                    column: row.get(0),
                    name: row.get(1),
                    increment: row.get(2),
                })
                .collect(),
            ancestors,
            has_triggers: triggers.contains(&"O"),
            has_replica_triggers: triggers.contains(&"A") || triggers.contains(&"R"),
            missing_privileges: row.get(5),
        }))
    }

    /// Returns an expression for its OID that stays right in a script.
    pub(super) fn regclass(&self) -> String {
        format!("{}::regclass", literal(&self.quoted))
    }
}

async fn read_unique_indexes(session: &Session, table: u32) -> Result<Vec<UniqueIndex>, Fault> {
    let rows = session
        .query(&format!("SELECT {EQUALITY}, {UNIQUE_INDEXES}"), &[&table])
        .await?;
    let indexes = rows.chunk_by(|one, next| one.get::<_, &str>(3) == next.get::<_, &str>(3));
    let read = |rows: &[tokio_postgres::Row]| UniqueIndex {
        name: rows[0].get(3),
        predicate: rows[0].get(4),
        parts: rows
            .iter()
            .map(|row| (row.get(5), row.get(6), Equality::of(row)))
            .collect(),
    };
    Ok(indexes.map(read).collect())
}

/// One end of a foreign key.
#[derive(Debug)]
pub(super) struct KeyEnd {
    pub(super) oid: u32,
    pub(super) name: String,
    /// What follows `FROM` to select its rows.
    pub(super) rows: String,
    pub(super) columns: Vec<String>,
}

#[derive(Debug)]
pub(super) struct ForeignKey {
    pub(super) parent: KeyEnd,
    pub(super) child: KeyEnd,
    /// For each column, with the parent's on the left.
    pub(super) equalities: Vec<Equality>,
}

/// Reads the foreign keys from or to some tables.
pub(super) async fn read_foreign_keys(
    session: &Session,
    tables: &[u32],
) -> Result<Vec<ForeignKey>, Fault> {
    let rows = session
        .query(&format!("SELECT {EQUALITY}, {FOREIGN_KEYS}"), &[&tables])
        .await?;
    let read_end = |rows: &[tokio_postgres::Row], column: usize, first: usize| {
        let (schema, name): (&str, &str) = (rows[0].get(first + 1), rows[0].get(first + 2));
        let only = if rows[0].get(first + 3) { "" } else { "ONLY " };
        KeyEnd {
            oid: rows[0].get(first),
            name: format!("{schema}.{name}"),
            rows: format!("{only}{}", qualified(schema, name)),
            columns: rows.iter().map(|row| row.get(column)).collect(),
        }
    };
    let keys = rows.chunk_by(|one, next| one.get::<_, u32>(3) == next.get::<_, u32>(3));
    let read = |rows: &[tokio_postgres::Row]| ForeignKey {
        parent: read_end(rows, 4, 6),
        child: read_end(rows, 5, 10),
        equalities: rows.iter().map(Equality::of).collect(),
    };
    Ok(keys.map(read).collect())
}
