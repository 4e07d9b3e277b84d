//! Reads the constraints of live tables, with the expressions and operators by which the server judges
//! them.

use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use tokio_postgres::Row;

/// The result columns that describe an [`Operator`]. The query must join the operator as `o`, and the
/// collation as `co`.
const OPERATOR: &str = include_str!("live_constraints/operator.sql");

/// Selects the checks, domain constraints and partition bounds of table `$1`.
///
/// A check of the whole row or of a system column is left out, because only the table itself can evaluate it.
/// The key of a hash partition is cast to its domain, which a target row lacks.
const ROW_RULES: &str = include_str!("live_constraints/row_rules.sql");

/// How a constraint compares two values, whatever the search path.
#[derive(Debug, Clone)]
pub(crate) struct Operator {
    name: String,
    casts: [String; 2],
    /// A `COLLATE` clause, or nothing.
    pub(crate) collation: String,
}

impl Operator {
    fn of(row: &Row) -> Self {
        Self {
            name: row.get("operator"),
            casts: [row.get("left_cast"), row.get("right_cast")],
            collation: row.get("collation"),
        }
    }

    pub(crate) fn compare(&self, left: &str, right: &str) -> String {
        let [left_cast, right_cast] = &self.casts;
        format!(
            "{left}{left_cast}{} {} {right}{right_cast}",
            self.collation, self.name
        )
    }
}

/// A unique index, or that of an exclusion constraint.
#[derive(Debug)]
pub(crate) struct RuleIndex {
    pub(crate) name: String,
    pub(crate) predicate: Option<String>,
    pub(crate) parts: Vec<IndexPart>,
    is_unique: bool,
    /// A concurrent build that has failed leaves an index that is not valid, perhaps with duplicates.
    is_valid: bool,
    /// The access method, if it is the index of an exclusion constraint.
    pub(crate) exclusion_method: Option<String>,
    /// A trigger checks a deferrable constraint, so the server ignores the constraint while triggers are
    /// silenced.
    pub(crate) is_deferrable: bool,
    /// `NULLS NOT DISTINCT`.
    pub(crate) nulls_collide: bool,
}

impl RuleIndex {
    /// Whether no two rows of the table have the same values in it.
    pub(crate) fn identifies_rows(&self) -> bool {
        self.is_unique && self.is_valid && self.predicate.is_none()
    }
}

#[derive(Debug)]
pub(crate) struct IndexPart {
    pub(crate) expression: String,
    /// The column's number, or zero if the part is an expression.
    pub(crate) attnum: i16,
    /// Two rows collide if the operators of all parts return true.
    pub(crate) operator: Operator,
    /// The operator class.
    pub(crate) class: String,
}

/// Reads the unique and exclusion indexes of a table. The server enforces an index as soon as it is ready,
/// even if it never became valid.
pub(crate) async fn read_indexes(session: &Session, table: u32) -> Result<Vec<RuleIndex>, Fault> {
    let sql = format!(
        include_str!("live_constraints/indexes.sql"),
        operator_columns = OPERATOR
    );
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
        is_unique: rows[0].get("is_unique"),
        is_valid: rows[0].get("is_valid"),
        exclusion_method: rows[0]
            .get::<_, bool>("is_exclusion")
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
pub(crate) struct RowRule {
    /// What messages call the rule.
    pub(crate) name: String,
    pub(crate) condition: String,
    /// The columns of a check constraint.
    pub(crate) attnums: Vec<i16>,
}

pub(crate) async fn read_row_rules(session: &Session, table: u32) -> Result<Vec<RowRule>, Fault> {
    let rows = session.query(ROW_RULES, &[&table]).await?;
    let read = |row: Row| RowRule {
        name: row.get("name"),
        condition: row.get("condition"),
        attnums: row.get("attnums"),
    };
    Ok(rows.into_iter().map(read).collect())
}

/// One end of a foreign key.
#[derive(Debug)]
pub(crate) struct KeyEnd {
    pub(crate) oid: u32,
    pub(crate) name: String,
    /// What follows `FROM` to select its rows.
    pub(crate) rows: String,
    pub(crate) columns: Vec<String>,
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
pub(crate) struct Cascades {
    pub(crate) on_delete: bool,
    pub(crate) on_update: bool,
}

#[derive(Debug)]
pub(crate) struct ForeignKey {
    pub(crate) parent: KeyEnd,
    pub(crate) child: KeyEnd,
    /// The equality operator for each column. It takes the parent's value on the left.
    pub(crate) operators: Vec<Operator>,
    /// `MATCH FULL`.
    pub(crate) matches_fully: bool,
    /// Whether the key has a `PERIOD`, so that several parents together may cover a child.
    pub(crate) has_period: bool,
    pub(crate) cascades: Cascades,
    /// Whether it has one column, and `ON DELETE SET NULL`.
    pub(crate) leaves_null: bool,
}

/// Reads the foreign keys from or to some tables.
/// A key is compared in its parent's collation.
pub(crate) async fn read_foreign_keys(
    session: &Session,
    tables: &[u32],
) -> Result<Vec<ForeignKey>, Fault> {
    let sql = format!(
        include_str!("live_constraints/foreign_keys.sql"),
        operator_columns = OPERATOR
    );
    let rows = session.query(&sql, &[&tables]).await?;
    let read = |rows: &[Row]| ForeignKey {
        parent: KeyEnd::of(rows, "parent"),
        child: KeyEnd::of(rows, "child"),
        operators: rows.iter().map(Operator::of).collect(),
        matches_fully: rows[0].get("matches_fully"),
        has_period: rows[0].get("has_period"),
        leaves_null: rows[0].get("leaves_null"),
        cascades: Cascades {
            on_delete: rows[0].get("cascades_deletions"),
            on_update: rows[0].get("cascades_updates"),
        },
    };
    Ok(rows.chunk_by(has_same_oid).map(read).collect())
}
