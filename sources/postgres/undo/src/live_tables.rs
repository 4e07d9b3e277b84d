//! Reads the present definitions of the tables that an undo writes to.

use holdfast_postgres_server::identifier::{literal, parse_as, qualified};
use holdfast_postgres_server::layout::{Column, FileNode, Layout, Oid};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

use super::live_constraints::{RowRule, RuleIndex, read_indexes, read_row_rules};
use super::sequences::ColumnSequence;

/// Selects the table with OID `$1`, or else the table named `$2`.`$3`. An internal trigger without a
/// constraint counts as a user's, because it is a partition's copy of a user's trigger.
const TABLE: &str = include_str!("live_tables/table.sql");

/// Selects the columns of table `$1`. A default that uses a sequence or a user's function gets no expression,
/// because evaluating it may have effects.
const COLUMNS: &str = include_str!("live_tables/columns.sql");

#[derive(Debug)]
pub(crate) struct LiveColumn {
    pub(crate) column: Column,
    pub(crate) is_generated: bool,
    /// `GENERATED ALWAYS AS IDENTITY`, which no update may set.
    pub(crate) is_fixed: bool,
    pub(crate) has_default: bool,
    pub(crate) is_enum: bool,
    /// The column's generation expression, or else its default.
    pub(crate) expression: Option<String>,
    /// The text of the value that the table's rows got when it was added.
    pub(crate) added_value: Option<String>,
    /// If its type is a domain, the type below all domains.
    pub(crate) base_type: Option<String>,
    /// The transaction that last wrote its definition.
    pub(crate) definition_xid: u32,
    /// Whether it has the `pg_attver` of an earlier column. In PostgreSQL 15.20, a change of one column's type writes a
    /// new one into the definitions of all columns from that one on.
    pub(crate) shares_version: bool,
    /// The number of the stored column whose values it takes, or zero.
    pub(crate) stored_attnum: i16,
    /// Whether the stored column was dropped, and this one was added again in its place.
    pub(crate) has_returned: bool,
    /// If the undo has yet to add or convert it, the expression for the value that it will have then.
    pub(crate) future_value: Option<String>,
}

impl LiveColumn {
    /// Describes a dropped column as it will be once the undo has added it again.
    pub(crate) fn to_be_added(former: &Column) -> Self {
        Self {
            column: Column {
                not_null: false,
                ..former.clone()
            },
            is_generated: false,
            is_fixed: false,
            has_default: false,
            is_enum: false,
            expression: None,
            added_value: None,
            base_type: None,
            definition_xid: 0,
            shares_version: false,
            stored_attnum: former.attnum,
            has_returned: false,
            future_value: Some(format!("NULL::{}", former.type_name)),
        }
    }

    /// Returns the value for a row that comes back from before the column was added. The row would have got
    /// what the other rows got then, even if the default has been changed or dropped since.
    pub(crate) fn first_value(&self) -> Option<String> {
        match &self.added_value {
            _ if self.is_generated => None,
            Some(text) => Some(parse_as(&literal(text), &self.column.type_name)),
            None => self.evaluate(),
        }
    }

    /// Whether it has the type of a stored column, and can be written.
    pub(crate) fn is_like(&self, stored: &Column) -> bool {
        !self.is_generated && self.column.type_oid == stored.type_oid
    }

    /// Returns its expression as a value of its type.
    pub(crate) fn evaluate(&self) -> Option<String> {
        let expression = self.expression.as_ref()?;
        Some(format!("({expression})::{}", self.column.type_name))
    }
}

/// A table or partition of the live database.
#[derive(Debug)]
pub(crate) struct LiveTable {
    pub(crate) oid: Oid,
    /// Whether it is the table of the backup itself, so that its columns have kept their numbers.
    pub(crate) is_original: bool,
    pub(crate) name: QualifiedName,
    /// The name that statements use. In a plan, it may name a [view](super::UndoWork::look_through_views) of
    /// the table.
    pub(crate) quoted: String,
    /// The table itself, and those that it is a partition of.
    pub(crate) ancestors: Vec<u32>,
    pub(crate) columns: Vec<LiveColumn>,
    pub(crate) file_node: FileNode,
    pub(crate) indexes: Vec<RuleIndex>,
    pub(crate) row_rules: Vec<RowRule>,
    pub(crate) sequences: Vec<ColumnSequence>,
    /// The triggers and rules that fire for the application's changes, as `ALTER TABLE` names them.
    pub(crate) triggers: Vec<String>,
    /// Whether the session's role has the rights of its owner.
    pub(crate) is_owned: bool,
    /// Whether the table has triggers or rules that fire although triggers are silenced.
    pub(crate) has_replica_triggers: bool,
    pub(crate) missing_privileges: Vec<String>,
}

impl LiveTable {
    /// Finds a table by its OID if the database is the same, and otherwise by its name.
    pub(crate) async fn read(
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
        let oid: u32 = row.get("oid");
        let schema: &str = row.get("schema");
        let name: &str = row.get("name");
        let ancestors: Vec<u32> = row.get("ancestors");
        let trigger_modes: Vec<&str> = row.get("trigger_modes");
        let columns = session
            .query(COLUMNS, &[&oid])
            .await?
            .into_iter()
            .map(|row| LiveColumn {
                column: Column {
                    attnum: row.get("attnum"),
                    name: row.get("name"),
                    type_oid: Oid(row.get("type_oid")),
                    typmod: row.get("typmod"),
                    type_name: row.get("type_name"),
                    collation: None,
                    not_null: row.get("not_null"),
                    as_text: false,
                },
                is_generated: row.get("is_generated"),
                is_fixed: row.get("is_fixed"),
                has_default: row.get("has_default"),
                is_enum: row.get("is_enum"),
                expression: row.get("expression"),
                added_value: row.get("added_value"),
                base_type: row.get("base_type"),
                definition_xid: row.get("definition_xid"),
                shares_version: row.get("shares_version"),
                stored_attnum: row.get("attnum"),
                has_returned: false,
                future_value: None,
            });
        Ok(Some(Self {
            oid: Oid(oid),
            is_original: oid == original,
            name: QualifiedName::new(schema, name),
            quoted: qualified(schema, name),
            columns: columns.collect(),
            file_node: FileNode(row.get("file_node")),
            indexes: read_indexes(session, oid).await?,
            row_rules: read_row_rules(session, oid).await?,
            sequences: ColumnSequence::read_all(session, &ancestors).await?,
            ancestors,
            triggers: row.get("triggers"),
            is_owned: row.get("is_owned"),
            has_replica_triggers: trigger_modes.contains(&"A") || trigger_modes.contains(&"R"),
            missing_privileges: row.get("missing_privileges"),
        }))
    }

    pub(crate) fn has_triggers(&self) -> bool {
        !self.triggers.is_empty()
    }

    /// Finds the column that takes the values of a stored one.
    pub(crate) fn find_column(&self, stored: &Column) -> Option<&LiveColumn> {
        self.columns.iter().find(|own| {
            if self.is_original {
                own.stored_attnum == stored.attnum
            } else {
                own.column.name == stored.name
            }
        })
    }

    pub(crate) fn quote_name(&self) -> String {
        qualified(&self.name.schema, &self.name.name)
    }

    /// Returns an expression for its OID that stays right in a script.
    pub(crate) fn regclass(&self) -> String {
        format!("{}::regclass", literal(&self.quote_name()))
    }
}
