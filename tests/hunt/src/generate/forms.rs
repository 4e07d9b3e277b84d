//! The forms of statements. Those of DDL come from `psql`, and the others are written in its notation.

use std::path::Path;
use std::process::Command;

use super::grammar::Form;
use crate::Result;

/// The commands whose syntax `psql` supplies.
const COMMANDS: &str = "ALTER TABLE, ALTER TYPE, ALTER SCHEMA, ALTER DOMAIN, ALTER INDEX, \
    ALTER SEQUENCE, ALTER VIEW, ALTER MATERIALIZED VIEW, ALTER TRIGGER, ALTER POLICY, ALTER RULE, \
    ALTER STATISTICS, ALTER FUNCTION, CREATE INDEX, CREATE POLICY, CREATE STATISTICS, \
    CREATE TABLE AS, DROP TABLE, DROP TYPE, DROP DOMAIN, DROP SCHEMA, DROP INDEX, DROP SEQUENCE, \
    DROP VIEW, DROP MATERIALIZED VIEW, DROP TRIGGER, DROP POLICY, DROP RULE, DROP STATISTICS, \
    DROP FUNCTION, TRUNCATE, VACUUM, ANALYZE, CLUSTER, REINDEX, REFRESH MATERIALIZED VIEW, GRANT, \
    REVOKE";

/// A form is drawn more often if it has one of these, because it then changes what rows mean.
const WEIGHTY: [&str; 13] = [
    "RENAME TO",
    "RENAME VALUE",
    "ADD VALUE",
    "ATTRIBUTE",
    "SET SCHEMA",
    "[ COLUMN ] [ IF",
    "column_name TO",
    "TYPE data_type",
    "DROP CONSTRAINT",
    "REPLICA IDENTITY",
    "LOGGED",
    "PARTITION partition_name",
    "TRUNCATE [",
];

/// Tables with each kind of key.
pub(crate) const TABLES: [&str; 14] = [
    "CREATE TABLE new_table ( ID INT PRIMARY KEY, new_columns )",
    "CREATE TABLE new_table ( ID { SERIAL | INT GENERATED { ALWAYS | BY DEFAULT } AS IDENTITY } PRIMARY KEY, new_columns )",
    "CREATE TABLE new_table ( ID INT, K data_type PRIMARY KEY, new_columns )",
    "CREATE TABLE new_table ( ID INT, K data_type, new_columns, PRIMARY KEY ( K, ID ) )",
    "CREATE TABLE new_table ( ID INT PRIMARY KEY DEFERRABLE, new_columns )",
    "CREATE TABLE new_table ( ID INT PRIMARY KEY, new_columns ); ALTER TABLE new_table REPLICA IDENTITY { FULL | NOTHING }",
    "CREATE TABLE new_table ( ID INT NOT NULL CONSTRAINT new_index UNIQUE, new_columns );
        ALTER TABLE new_table REPLICA IDENTITY USING INDEX new_index",
    "CREATE TABLE new_table ( ID INT, new_columns )",
    "CREATE TABLE new_table ( ID INT, new_columns ); ALTER TABLE new_table REPLICA IDENTITY FULL",
    "CREATE UNLOGGED TABLE new_table ( ID INT [ PRIMARY KEY ], new_columns )",
    "CREATE TABLE new_table ( ID INT PRIMARY KEY, N INT REFERENCES table_name ON DELETE { CASCADE | SET NULL } ON UPDATE CASCADE, new_columns )",
    PARTITIONED,
    "CREATE TABLE new_table ( ID INT, K data_type, new_columns [, PRIMARY KEY ( K, ID ) ] ) PARTITION BY HASH ( K );
        CREATE TABLE new_table_2 PARTITION OF new_table FOR VALUES WITH ( MODULUS 2, REMAINDER 0 );
        CREATE TABLE new_table_3 PARTITION OF new_table FOR VALUES WITH ( MODULUS 2, REMAINDER 1 )",
    CHILD,
];

const PARTITIONED: &str = "CREATE TABLE new_table ( ID INT { PRIMARY KEY | PRIMARY KEY | }, new_columns ) PARTITION BY RANGE ( ID );
    CREATE TABLE new_table_2 PARTITION OF new_table FOR VALUES FROM ( -1000 ) TO ( 3 );
    CREATE TABLE new_table_3 PARTITION OF new_table { DEFAULT | FOR VALUES FROM ( 3 ) TO ( 1000 ) }";

const CHILD: &str =
    "CREATE TABLE new_table ( [ PRIMARY KEY ( number_column ) ] ) INHERITS ( table_name )";

/// Types over the server's types.
pub(crate) const TYPES: [&str; 4] = [
    "CREATE TYPE new_type AS ENUM ( first_labels )",
    "CREATE DOMAIN new_type AS data_type [ NOT NULL ]",
    "CREATE TYPE new_type AS ( new_columns )",
    "CREATE TYPE new_type AS RANGE ( SUBTYPE = data_type )",
];

/// Gives a table more than 1 MiB with few rows. Holdfast treats smaller tables differently.
pub(crate) const ENLARGE: &str =
    "ALTER TABLE table_name ADD PAD CHAR(600) DEFAULT '', SET ( FILLFACTOR = 10 );
    INSERT INTO table_name many_rows";

pub(crate) const INSERT: &str = "INSERT INTO table_name new_rows";

pub(crate) const WRITES: [&str; 12] = [
    "INSERT INTO table_name new_rows ON CONFLICT DO NOTHING",
    "INSERT INTO table_name TABLE other_table",
    "UPDATE [ ONLY ] table_name SET column_name = column_value [ WHERE row_filter ]",
    "UPDATE table_name SET column_name = column_value WHERE row_filter",
    "UPDATE table_name SET part_assignment [ WHERE row_filter ]",
    "UPDATE table_name SET the_column = the_column WHERE row_filter",
    "UPDATE table_name SET number_column = number_column { + | - } { 1 | 20 | 500 } WHERE row_filter",
    "UPDATE table_name SET number_column = 4 - number_column [ WHERE row_filter ]",
    "DELETE FROM table_name WHERE row_filter",
    "DELETE FROM [ ONLY ] table_name WHERE number_column = { 1 | 2 | 3 }",
    "WITH GONE AS ( DELETE FROM table_name WHERE row_filter RETURNING * ) INSERT INTO { table_name | other_table } TABLE GONE",
    "MERGE INTO table_name USING ( VALUES ( 1 ), ( 2 ) ) V ( V ) ON V = number_column
        WHEN MATCHED AND V = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET column_name = column_value",
];

/// The DDL that deploys usually have.
pub(crate) const MIGRATIONS: [&str; 10] = [
    "ALTER TABLE table_name ADD new_column data_type",
    "ALTER TABLE table_name ADD new_column INT DEFAULT 7 NOT NULL;
        { ALTER TABLE table_name ALTER new_column SET DEFAULT 8 | }",
    "ALTER TABLE table_name DROP the_column",
    "ALTER TABLE table_name DROP the_column; ALTER TABLE table_name ADD the_column data_type",
    "ALTER TABLE table_name RENAME the_column TO new_column",
    "ALTER TABLE table_name RENAME TO new_name",
    "ALTER TABLE table_name ALTER number_column TYPE BIGINT",
    "ALTER TABLE table_name ALTER the_column TYPE TEXT",
    "CREATE INDEX ON table_name ( the_column )",
    TABLES[0],
];

/// Swaps and reuses names.
const RENAMES: [&str; 6] = [
    "ALTER TABLE table_name RENAME TO SPARE; ALTER TABLE other_table RENAME TO own_name;
        ALTER TABLE spare_table RENAME TO other_name",
    "ALTER TABLE table_name RENAME the_column TO SPARE; ALTER TABLE table_name RENAME other_column TO the_column;
        ALTER TABLE table_name RENAME SPARE TO other_column",
    "ALTER SCHEMA the_schema RENAME TO new_schema_name; ALTER SCHEMA other_schema RENAME TO the_schema;
        ALTER SCHEMA new_schema_name RENAME TO other_schema",
    "ALTER TYPE name RENAME VALUE the_label TO 'spare'; ALTER TYPE the_type RENAME VALUE other_label TO the_label;
        ALTER TYPE the_type RENAME VALUE 'spare' TO other_label",
    "ALTER TABLE table_name RENAME TO SPARE; CREATE TABLE table_name ( LIKE spare_table { INCLUDING ALL | } );
        { INSERT INTO table_name TABLE spare_table | } ; { DROP TABLE spare_table | ALTER TABLE spare_table RENAME TO new_name }",
    "DROP TABLE table_name CASCADE; CREATE TABLE table_name ( ID INT [ PRIMARY KEY ], new_columns )",
];

/// Other statements that concern one group.
const OTHERS: [&str; 4] = [
    "COMMENT ON { TABLE table_name | COLUMN table_name.column_name | SCHEMA the_schema } IS label_text",
    "ALTER DEFAULT PRIVILEGES IN SCHEMA the_schema GRANT SELECT ON TABLES TO role_name",
    "SELECT SETVAL( sequence_literal, restart [, FALSE ] )",
    "CREATE TEMPORARY TABLE BRIEF AS TABLE table_name; DROP TABLE BRIEF",
];

/// Statements that concern the whole database.
pub(crate) const DATABASE_WIDE: [&str; 7] = [
    "SELECT LO_FROM_BYTEA( large_object, bytes_value )",
    "SELECT { LO_PUT( large_object, { 0 | 2047 | 100000 }, bytes_value ) | LO_TRUNCATE( LO_OPEN( large_object, 131072 ), { 0 | 1 | 4096 } ) }",
    "SELECT LO_UNLINK( large_object )",
    "SELECT PG_LOGICAL_EMIT_MESSAGE( boolean, text_value, text_value )",
    "ALTER DATABASE SHOP SET setting",
    "ALTER DATABASE SHOP SET SEARCH_PATH = the_schema, PUBLIC",
    "ALTER ROLE { role_name | READER } [ IN DATABASE SHOP ] SET setting",
];

const TRIGGER: &str = "CREATE FUNCTION new_function ( ) RETURNS TRIGGER LANGUAGE PLPGSQL AS trigger_body;
    CREATE TRIGGER new_trigger { BEFORE | AFTER } { INSERT | UPDATE OR DELETE } ON table_name FOR EACH ROW EXECUTE FUNCTION new_function ( )";

const ENUM_COLUMN: &str =
    "CREATE TYPE new_type AS ENUM ( first_labels ); ALTER TABLE table_name ADD new_column new_type";

const FOREIGN_KEY: &str =
    "ALTER TABLE table_name ADD new_column INT REFERENCES table_name DEFERRABLE";

const IDENTITY_COLUMN: &str =
    "ALTER TABLE table_name ADD new_column INT GENERATED BY DEFAULT AS IDENTITY";

const TWIN: &str = "CREATE TABLE new_table ( LIKE table_name INCLUDING INDEXES )";

/// What a group needs for the forms that contain a text.
const PREREQUISITES: [(&[&str], &str); 20] = [
    (
        &[
            "VALUE",
            "ALTER TYPE name OWNER",
            "ALTER TYPE name RENAME TO",
            "ALTER TYPE name SET",
            "DROP TYPE",
            "ON TYPE",
        ],
        ENUM_COLUMN,
    ),
    (
        &["ATTRIBUTE"],
        "CREATE TYPE new_type AS ( new_columns ); ALTER TABLE table_name ADD new_column new_type",
    ),
    (
        &["DOMAIN"],
        "CREATE DOMAIN new_type AS data_type CONSTRAINT C1 CHECK ( TRUE ); ALTER TABLE table_name ADD new_column new_type",
    ),
    (
        &[
            "INDEX [ IF",
            "INDEX name",
            "DROP INDEX",
            "USING INDEX",
            "using_index",
            "index_name",
        ],
        "CREATE UNIQUE INDEX new_index ON table_name ( number_column )",
    ),
    (
        &["column_number"],
        "CREATE INDEX new_index ON table_name ( ( number_column + 1 ) )",
    ),
    (
        &["SEQUENCE", "SETVAL"],
        "{ ALTER TABLE table_name ADD new_column SERIAL | CREATE SEQUENCE new_table }",
    ),
    (&["DROP IDENTITY", "SET GENERATED"], IDENTITY_COLUMN),
    (
        &["EXPRESSION"],
        "ALTER TABLE table_name ADD new_column INT GENERATED ALWAYS AS ( number_column * 2 ) STORED",
    ),
    (&["ALTER CONSTRAINT", "VALIDATE CONSTRAINT"], FOREIGN_KEY),
    (
        &["MATERIALIZED VIEW"],
        "CREATE MATERIALIZED VIEW new_table AS TABLE table_name; CREATE UNIQUE INDEX ON new_table ( number_column )",
    ),
    (
        &["ALTER VIEW", "DROP VIEW"],
        "CREATE VIEW new_table AS TABLE table_name",
    ),
    (&["TRIGGER", "FUNCTION"], TRIGGER),
    (
        &["RULE"],
        "CREATE RULE new_rule AS ON DELETE TO table_name DO ALSO NOTHING",
    ),
    (
        &["ALTER POLICY", "DROP POLICY"],
        "CREATE POLICY new_policy ON table_name USING ( predicate )",
    ),
    (
        &["ALTER STATISTICS", "DROP STATISTICS"],
        "CREATE STATISTICS statistics_name ON the_column, other_column FROM table_name",
    ),
    (&["DETACH PARTITION", "PARTITION index_name"], PARTITIONED),
    (
        &["ATTACH PARTITION partition_name"],
        "CREATE TABLE new_table ( LIKE table_name ) PARTITION BY RANGE ( number_column )",
    ),
    (&["NO INHERIT parent"], CHILD),
    (&["INHERIT parent", "other_table"], TWIN),
    (
        &[" OF type_name", "NOT OF"],
        "CREATE TYPE new_type AS ( own_columns ); ALTER TABLE table_name OF new_type",
    ),
];

/// Returns all forms of DDL. `psql` needs a server to connect to.
pub(crate) fn read_ddl(binaries: &Path, dsn: &str) -> Result<Vec<Form>> {
    let mut forms = Vec::new();
    let help = read_help(binaries, dsn, COMMANDS.split(", "))?;
    for command in help.split("Command:").skip(1) {
        let name = command.lines().next().unwrap_or("").trim();
        let syntax = command.split_once("Syntax:").map(|(_, rest)| rest);
        let syntax = syntax.ok_or("the help of psql has no syntax")?;
        if COMMANDS.split(", ").any(|listed| listed == name) {
            forms.extend(Form::read_all(
                syntax.split("URL:").next().unwrap_or(syntax),
            ));
        }
    }
    let own = RENAMES.iter().chain(&OTHERS).chain(&TABLES[..1]);
    forms.extend(own.map(|text| Form::read(text)));
    Ok(forms)
}

/// Returns the names of all commands that the server has.
pub(crate) fn read_commands(binaries: &Path, dsn: &str) -> Result<Vec<String>> {
    let help = read_help(binaries, dsn, ["*"])?;
    let names = help
        .lines()
        .filter_map(|line| line.strip_prefix("Command:"));
    Ok(names.map(|name| name.trim().to_owned()).collect())
}

fn read_help<'a>(
    binaries: &Path,
    dsn: &str,
    topics: impl IntoIterator<Item = &'a str>,
) -> Result<String> {
    let mut psql = Command::new(binaries.join("psql"));
    psql.args(["-X", "--dbname", dsn]).env("LC_ALL", "C");
    psql.args(
        topics
            .into_iter()
            .map(|topic| format!("--command=\\help {topic}")),
    );
    let output = psql.output()?;
    if !output.status.success() {
        return Err(format!("psql: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns how often a form is drawn, compared with others.
pub(crate) fn weigh(form: &Form) -> u32 {
    let of_rows = [
        "ALTER TABLE",
        "ALTER TYPE",
        "ALTER SCHEMA",
        "TRUNCATE",
        "DROP TABLE",
    ];
    let is_of_rows = of_rows.iter().any(|prefix| form.text.starts_with(prefix));
    // The other commands have many forms that change names, and this one has only two.
    if form.text.starts_with("ALTER SCHEMA") && form.text.contains("RENAME") {
        30
    } else if is_of_rows && WEIGHTY.iter().any(|text| form.text.contains(text)) {
        12
    } else if is_of_rows {
        3
    } else {
        1
    }
}

/// Returns the forms that create the objects that a form acts on.
pub(crate) fn find_prerequisites(form: &Form) -> impl Iterator<Item = &'static str> {
    let applies = |texts: &[&str]| texts.iter().any(|text| form.text.contains(text));
    let needed = PREREQUISITES
        .iter()
        .filter(move |(texts, _)| applies(texts));
    needed.map(|(_, prerequisite)| *prerequisite)
}
