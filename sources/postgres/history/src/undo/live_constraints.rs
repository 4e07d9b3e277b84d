//! Reads the constraints of live tables, with the expressions and operators by which the server judges
//! them.

use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use tokio_postgres::Row;

/// The result columns that describe an [`Operator`]. The query must join the operator as `o`, and the
/// collation as `co`.
const OPERATOR: &str = "format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname) AS operator,
    (SELECT CASE typtype WHEN 'p' THEN '' ELSE '::' || format_type(oid, -1) END FROM pg_type WHERE oid = o.oprleft) AS left_cast,
    (SELECT CASE typtype WHEN 'p' THEN '' ELSE '::' || format_type(oid, -1) END FROM pg_type WHERE oid = o.oprright) AS right_cast,
    coalesce((SELECT ' COLLATE ' || co.collnamespace::regnamespace || '.' || quote_ident(co.collname)
        FROM pg_type WHERE oid = o.oprleft AND (typtype = 'p' OR typcollation <> 0)), '') AS collation";

/// Reads the unique and exclusion indexes of a table. The server enforces an index as soon as it is ready,
/// even if it never became valid.
const INDEXES: &str = "c.oid, c.relname::text AS name, pg_get_expr(i.indpred, i.indrelid) AS predicate,
    pg_get_indexdef(c.oid, k, false) AS expression, i.indkey[k - 1] AS attnum,
    i.indisunique, i.indisexclusion, NOT i.indimmediate AS is_deferrable, to_jsonb(i) ->> 'indnullsnotdistinct' IS NOT DISTINCT FROM 'true' AS nulls_collide,
    (SELECT quote_ident(amname) FROM pg_am WHERE oid = c.relam) AS method,
    format('%s.%I', oc.opcnamespace::regnamespace, oc.opcname) AS class
    FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid CROSS JOIN generate_series(1, i.indnkeyatts) k
    JOIN pg_opclass oc ON oc.oid = i.indclass[k - 1]
    JOIN pg_operator o ON o.oid = coalesce(
        (SELECT conexclop[k] FROM pg_constraint WHERE (conindid, conrelid) = (c.oid, i.indrelid) AND conexclop IS NOT NULL),
        (SELECT amopopr FROM pg_amop WHERE (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (oc.opcfamily, oc.opcintype, oc.opcintype, 3)))
    LEFT JOIN pg_collation co ON co.oid = i.indcollation[k - 1]
    WHERE i.indrelid = $1 AND (i.indisunique OR i.indisexclusion) AND i.indisready ORDER BY c.oid, k";

/// Selects the checks, domain constraints and partition bounds of table `$1`.
///
/// A check of the whole row or of a system column is left out, because only the table itself can evaluate it.
/// The key of a hash partition is cast to its domain, which a target row lacks.
const ROW_RULES: &str = "SELECT 'check constraint ' || conname, pg_get_expr(conbin, conrelid), coalesce(conkey, '{}') FROM pg_constraint f
    WHERE conrelid = $1 AND contype = 'c' AND 0 < ALL (conkey) AND to_jsonb(f) ->> 'conenforced' IS DISTINCT FROM 'false'
    UNION ALL (WITH RECURSIVE domains(attname, attnum, oid) AS (
        SELECT attname, attnum, atttypid FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped
        UNION ALL SELECT attname, attnum, typbasetype FROM domains JOIN pg_type USING (oid) WHERE typtype = 'd')
    SELECT 'domain ' || typname, format('SELECT %s FROM (SELECT %I AS value) domain', rule, attname), ARRAY[attnum]
    FROM domains JOIN pg_type t USING (oid), LATERAL (SELECT pg_get_expr(conbin, 0) FROM pg_constraint WHERE contypid = t.oid AND contype = 'c'
        UNION ALL SELECT 'num_nulls(value) = 0' WHERE typnotnull) rules (rule))
    UNION ALL SELECT 'the bounds of its partition', coalesce('SELECT ' || it || ' FROM (SELECT ' || casts || ') hashed', it), '{}'
    FROM pg_get_partition_constraintdef($1) it, (
        SELECT string_agg(DISTINCT format('%1$I::%2$s AS %1$I', attname, format_type(atttypid, atttypmod)), ', ')
        FROM pg_partition_ancestors($1) JOIN pg_partitioned_table ON partrelid = relid AND partstrat = 'h'
        JOIN pg_attribute ON attrelid = partrelid AND attnum = ANY (partattrs) JOIN pg_type t ON t.oid = atttypid AND typtype = 'd'
    ) domains (casts) WHERE it IS NOT NULL
    ORDER BY 1";

/// Reads the foreign keys from or to some tables. A key is compared in its parent's collation.
const FOREIGN_KEYS: &str = "f.oid, f.confmatchtype = 'f' AS matches_fully, to_jsonb(f) ->> 'conperiod' IS NOT DISTINCT FROM 'true' AS has_period,
    f.confdeltype NOT IN ('a', 'r') AS cascades_deletions, f.confupdtype NOT IN ('a', 'r') AS cascades_updates,
    pa.attname::text AS parent_column, p.oid AS parent_oid, pn.nspname::text AS parent_schema, p.relname::text AS parent_name, p.relkind = 'p' AS parent_is_partitioned,
    ca.attname::text AS child_column, c.oid AS child_oid, cn.nspname::text AS child_schema, c.relname::text AS child_name, c.relkind = 'p' AS child_is_partitioned
    FROM pg_constraint f CROSS JOIN generate_subscripts(f.conkey, 1) k JOIN pg_operator o ON o.oid = f.conpfeqop[k]
    JOIN pg_class p ON p.oid = f.confrelid JOIN pg_namespace pn ON pn.oid = p.relnamespace
    JOIN pg_class c ON c.oid = f.conrelid JOIN pg_namespace cn ON cn.oid = c.relnamespace
    JOIN pg_attribute pa ON (pa.attrelid, pa.attnum) = (p.oid, f.confkey[k])
    JOIN pg_attribute ca ON (ca.attrelid, ca.attnum) = (c.oid, f.conkey[k])
    LEFT JOIN pg_collation co ON co.oid = pa.attcollation AND pa.attcollation <> ca.attcollation
    WHERE f.contype = 'f' AND f.conparentid = 0 AND (p.oid = ANY ($1) OR c.oid = ANY ($1))
    AND to_jsonb(f) ->> 'conenforced' IS DISTINCT FROM 'false' ORDER BY f.oid, k";

/// How a constraint compares two values, whatever the search path.
#[derive(Debug, Clone)]
pub(super) struct Operator {
    name: String,
    casts: [String; 2],
    /// A `COLLATE` clause, or nothing.
    pub(super) collation: String,
}

impl Operator {
    fn of(row: &Row) -> Self {
        Self {
            name: row.get("operator"),
            casts: [row.get("left_cast"), row.get("right_cast")],
            collation: row.get("collation"),
        }
    }

    pub(super) fn compare(&self, left: &str, right: &str) -> String {
        let [left_cast, right_cast] = &self.casts;
        format!(
            "{left}{left_cast}{} {} {right}{right_cast}",
            self.collation, self.name
        )
    }
}

/// A unique index, or that of an exclusion constraint.
#[derive(Debug)]
pub(super) struct RuleIndex {
    pub(super) name: String,
    pub(super) predicate: Option<String>,
    pub(super) parts: Vec<IndexPart>,
    pub(super) is_unique: bool,
    /// The access method, if it is the index of an exclusion constraint.
    pub(super) exclusion_method: Option<String>,
    /// A trigger checks a deferrable constraint, so the server ignores the constraint while triggers are
    /// silenced.
    pub(super) is_deferrable: bool,
    /// `NULLS NOT DISTINCT`.
    pub(super) nulls_collide: bool,
}

#[derive(Debug)]
pub(super) struct IndexPart {
    pub(super) expression: String,
    /// The column's number, or zero if the part is an expression.
    pub(super) attnum: i16,
    /// Two rows collide if the operators of all parts return true.
    pub(super) operator: Operator,
    /// The operator class.
    pub(super) class: String,
}

pub(super) async fn read_indexes(session: &Session, table: u32) -> Result<Vec<RuleIndex>, Fault> {
    let sql = format!("SELECT {OPERATOR}, {INDEXES}");
    let rows = session.query(&sql, &[&table]).await?;
    let read_part = |row: &Row| IndexPart {
        expression: row.get("expression"),
        attnum: row.get("attnum"),
        operator: Operator::of(row),
        class: row.get("class"),
    };
    let read = |rows: &[Row]| RuleIndex {
        name: rows[0].get("name"),
        predicate: rows[0].get("predicate"),
        parts: rows.iter().map(read_part).collect(),
        is_unique: rows[0].get("indisunique"),
        exclusion_method: rows[0]
            .get::<_, bool>("indisexclusion")
            .then(|| rows[0].get("method")),
        is_deferrable: rows[0].get("is_deferrable"),
        nulls_collide: rows[0].get("nulls_collide"),
    };
    Ok(rows.chunk_by(has_same_oid).map(read).collect())
}

fn has_same_oid(one: &Row, next: &Row) -> bool {
    one.get::<_, u32>("oid") == next.get::<_, u32>("oid")
}

/// A condition that no row of a table may fail.
#[derive(Debug)]
pub(super) struct RowRule {
    /// What messages call the rule.
    pub(super) name: String,
    pub(super) condition: String,
    /// The columns of a check constraint.
    pub(super) attnums: Vec<i16>,
}

pub(super) async fn read_row_rules(session: &Session, table: u32) -> Result<Vec<RowRule>, Fault> {
    let rows = session.query(ROW_RULES, &[&table]).await?;
    let read = |row: Row| RowRule {
        name: row.get(0),
        condition: row.get(1),
        attnums: row.get(2),
    };
    Ok(rows.into_iter().map(read).collect())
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

impl KeyEnd {
    /// `end` is `parent` or `child`.
    fn of(rows: &[Row], end: &str) -> Self {
        let field = |name: &str| format!("{end}_{name}");
        let schema: &str = rows[0].get(&*field("schema"));
        let name: &str = rows[0].get(&*field("name"));
        let is_partitioned: bool = rows[0].get(&*field("is_partitioned"));
        let only = if is_partitioned { "" } else { "ONLY " };
        Self {
            oid: rows[0].get(&*field("oid")),
            name: format!("{schema}.{name}"),
            rows: format!("{only}{}", qualified(schema, name)),
            columns: rows.iter().map(|row| row.get(&*field("column"))).collect(),
        }
    }
}

/// What a change of a parent does to its children.
#[derive(Debug)]
pub(super) struct Cascades {
    pub(super) on_delete: bool,
    pub(super) on_update: bool,
}

#[derive(Debug)]
pub(super) struct ForeignKey {
    pub(super) parent: KeyEnd,
    pub(super) child: KeyEnd,
    /// The equality operator for each column. It takes the parent's value on the left.
    pub(super) operators: Vec<Operator>,
    /// `MATCH FULL`.
    pub(super) matches_fully: bool,
    /// Whether the key has a `PERIOD`, so that several parents together may cover a child.
    pub(super) has_period: bool,
    pub(super) cascades: Cascades,
}

/// Reads the foreign keys from or to some tables.
pub(super) async fn read_foreign_keys(
    session: &Session,
    tables: &[u32],
) -> Result<Vec<ForeignKey>, Fault> {
    let sql = format!("SELECT {OPERATOR}, {FOREIGN_KEYS}");
    let rows = session.query(&sql, &[&tables]).await?;
    let read = |rows: &[Row]| ForeignKey {
        parent: KeyEnd::of(rows, "parent"),
        child: KeyEnd::of(rows, "child"),
        operators: rows.iter().map(Operator::of).collect(),
        matches_fully: rows[0].get("matches_fully"),
        has_period: rows[0].get("has_period"),
        cascades: Cascades {
            on_delete: rows[0].get("cascades_deletions"),
            on_update: rows[0].get("cascades_updates"),
        },
    };
    Ok(rows.chunk_by(has_same_oid).map(read).collect())
}
