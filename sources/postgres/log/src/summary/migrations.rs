//! The transactions that change definitions, and the tables in which ORMs record them.

use holdfast_types::changes::TransactionSummary;
use serde::{Deserialize, Serialize};

/// The tables in which common tools record the migrations that they have run, in lower case.
const ORM_RECORDS: [&str; 22] = [
    "__diesel_schema_migrations",
    "__drizzle_migrations",
    "__efmigrationshistory",
    "_prisma_migrations",
    "_sqlx_migrations",
    "alembic_version",
    "atlas_schema_revisions",
    "databasechangelog",
    "django_migrations",
    "doctrine_migration_versions",
    "flyway_schema_history",
    "goose_db_version",
    "gorp_migrations",
    "knex_migrations",
    "kysely_migration",
    "migrations",
    "mikro_orm_migrations",
    "pgmigrations",
    "schema_migrations",
    "schema_version",
    "seaql_migrations",
    "sequelizemeta",
];

/// What one transaction did to definitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The transaction without its row counts, which come from the log.
    pub transaction: TransactionSummary,
    /// Whether the transaction also changed rows. If not, the log does not contain the transaction.
    pub has_rows: bool,
}

/// Whether a table, given as `schema.table`, is an ORM's record of its migrations.
pub fn is_orm_record(table: &str) -> bool {
    let name = table.rsplit('.').next().unwrap_or(table);
    let mut records = ORM_RECORDS.iter();
    records.any(|record| record.eq_ignore_ascii_case(name))
}

/// Whether a table belongs to an ORM and not to the application, so that a copy needs it as it is.
pub fn is_orm_table(table: &str) -> bool {
    is_orm_record(table) || table.rsplit('.').next() == Some("ar_internal_metadata")
}

/// Whether a transaction changed an ORM's record of its migrations.
pub fn has_orm_record(transaction: &TransactionSummary) -> bool {
    transaction.tables.keys().any(|table| is_orm_record(table))
}
