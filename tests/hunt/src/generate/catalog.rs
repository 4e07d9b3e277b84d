//! The objects of one group, as the server's catalogs show them.

use std::collections::BTreeMap;

use super::types::{self, Oid, Types, parse_oid};
use crate::group::Group;
use crate::session::{Session, SqlError};

/// Selects the schemas `n` and the relations `c` of a group.
const GROUP: &str = "
    WITH n AS MATERIALIZED (SELECT oid, nspname, nspowner FROM pg_namespace WHERE starts_with(nspname, $1)),
    c AS MATERIALIZED (SELECT pg_class.*, (SELECT nspname FROM n WHERE n.oid = relnamespace) FROM pg_class
        WHERE relnamespace = ANY (ARRAY(SELECT oid FROM n))),
    t AS MATERIALIZED (SELECT pg_type.*, nspname FROM n
        JOIN pg_depend ON refclassid = 'pg_namespace'::regclass AND refobjid = n.oid AND classid = 'pg_type'::regclass
        JOIN pg_type ON pg_type.oid = objid),
    a AS MATERIALIZED (SELECT a.* FROM c, LATERAL (SELECT * FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped OFFSET 0) a WHERE relkind IN ('r', 'p', 'v', 'm', 'c')),
    k AS MATERIALIZED (SELECT pg_constraint.* FROM c JOIN pg_constraint ON conrelid = c.oid
        UNION ALL SELECT pg_constraint.* FROM t JOIN pg_constraint ON contypid = t.oid),
    i AS MATERIALIZED (SELECT pg_index.* FROM pg_index JOIN c ON c.oid = indexrelid)";

/// The group's types, and their arrays.
const OWN_TYPES: &str = "ARRAY(SELECT unnest(ARRAY[oid, typarray]) FROM t)";

/// Gives each object's kind, OID, parent, schema and name. A column also has its type and its need.
const OBJECTS: &str = "
    SELECT kind, oid, parent, quote_ident(schema), quote_ident(name), type, need FROM (
        SELECT 'schema' AS kind, oid, 0::oid AS parent, NULL::name AS schema, nspname AS name, 0::oid AS type, '' AS need FROM n
        UNION ALL SELECT 'relation ' || relkind::text, oid, coalesce(indrelid, 0), nspname, relname, 0, '' FROM c
            LEFT JOIN i ON indexrelid = oid WHERE relkind <> 'c'
        UNION ALL SELECT 'type ' || typtype::text, oid, 0, nspname, typname, 0, '' FROM t
        UNION ALL SELECT 'column', attnum::int::oid, attrelid, NULL, attname, atttypid,
            CASE WHEN attgenerated <> '' OR attidentity = 'a' THEN 'computed'
                WHEN attnotnull AND NOT atthasdef AND attidentity = '' THEN 'required' ELSE '' END FROM a
        UNION ALL SELECT 'constraint', oid, greatest(conrelid, contypid), NULL, conname, 0, '' FROM k
        UNION ALL SELECT 'trigger', g.oid, tgrelid, NULL, tgname, 0, '' FROM pg_trigger g JOIN c ON c.oid = tgrelid WHERE NOT tgisinternal
        UNION ALL SELECT 'rule', r.oid, ev_class, NULL, rulename, 0, '' FROM pg_rewrite r JOIN c ON c.oid = ev_class WHERE rulename <> '_RETURN'
        UNION ALL SELECT 'policy', p.oid, polrelid, NULL, polname, 0, '' FROM pg_policy p JOIN c ON c.oid = polrelid
        UNION ALL SELECT 'statistics', s.oid, 0, nspname, stxname, 0, '' FROM pg_statistic_ext s JOIN n ON n.oid = stxnamespace
        UNION ALL SELECT 'function', p.oid, 0, nspname, proname, 0, '' FROM n
            JOIN pg_depend ON refclassid = 'pg_namespace'::regclass AND refobjid = n.oid AND classid = 'pg_proc'::regclass
            JOIN pg_proc p ON p.oid = objid WHERE pronargs = 0
    ) o ORDER BY 1, 3, 2";

/// Gives the properties of the objects, each with the statement that sets it to its present value.
/// In that, `{object}` stands for the object's later name, and `{value}` for the later value.
const PROPERTIES: &str = "
    SELECT oid, 'name', quote_ident(nspname), format('ALTER SCHEMA {object} RENAME TO %I', nspname) FROM n
    UNION ALL SELECT oid, p.* FROM c, LATERAL (VALUES
        ('name', relname::text, format('ALTER TABLE {object} RENAME TO %I', relname)),
        ('schema', relnamespace::text, format('ALTER TABLE {object} SET SCHEMA %I', nspname)),
        ('owner', relowner::text, format('ALTER TABLE {object} OWNER TO %s', relowner::regrole)),
        ('persistence', relpersistence::text, 'ALTER TABLE {object} SET ' || CASE relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END),
        ('identity', relreplident::text, 'ALTER TABLE {object} REPLICA IDENTITY ' || CASE relreplident WHEN 'd' THEN 'DEFAULT' WHEN 'f' THEN 'FULL'
            WHEN 'n' THEN 'NOTHING' ELSE (SELECT format('USING INDEX %I', x.relname) FROM i JOIN c x ON x.oid = indexrelid WHERE indrelid = c.oid AND indisreplident) END)
        ) p WHERE relkind IN ('r', 'p')
    UNION ALL SELECT attrelid, p.* FROM a, format_type(atttypid, atttypmod) type, LATERAL (VALUES
        ('column ' || attnum, '', format('ALTER TABLE {object} ADD COLUMN %I %s', attname, type)),
        ('column name ' || attnum, quote_ident(attname), format('ALTER TABLE {object} RENAME {value} TO %I', attname)),
        ('column type ' || attnum, atttypid || ' ' || atttypmod, format('ALTER TABLE {object} ALTER %1$I TYPE %2$s USING %1$I::text::%2$s', attname, type))
        ) p
    UNION ALL SELECT conrelid, 'constraint ' || oid, '', format('ALTER TABLE {object} ADD CONSTRAINT %I %s', conname, pg_get_constraintdef(oid))
        FROM k WHERE conrelid <> 0
    UNION ALL SELECT indrelid, 'index ' || indexrelid, '', pg_get_indexdef(indexrelid) FROM i WHERE indexrelid NOT IN (SELECT conindid FROM k)
    UNION ALL SELECT oid, 'parent ' || inhparent, '', CASE WHEN relispartition
            THEN format('ALTER TABLE %s ATTACH PARTITION {object} %s', inhparent::regclass, pg_get_expr(relpartbound, oid))
            ELSE format('ALTER TABLE {object} INHERIT %s', inhparent::regclass) END
        FROM c JOIN pg_inherits ON inhrelid = oid WHERE relkind IN ('r', 'p')
    UNION ALL SELECT oid, 'name', typname::text, format('ALTER TYPE {object} RENAME TO %I', typname) FROM t
    UNION ALL SELECT enumtypid, 'label ' || e.oid, quote_literal(enumlabel), format('ALTER TYPE {object} RENAME VALUE {value} TO %L', enumlabel)
        FROM pg_enum e JOIN t ON t.oid = enumtypid";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Schema,
    Table,
    View,
    MaterializedView,
    Index,
    Sequence,
    Domain,
    /// Any other type.
    Type,
    Column,
    Constraint,
    Trigger,
    Rule,
    Policy,
    Statistics,
    Function,
}

/// What an `INSERT` must do about a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Required,
    Optional,
    Computed,
}

/// Names are quoted where SQL needs that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) kind: Kind,
    /// For a column, this is its number.
    pub(crate) oid: Oid,
    /// The relation or domain that it belongs to, or zero.
    pub(crate) parent: Oid,
    /// It is empty for the kinds that are in no schema.
    pub(crate) schema: String,
    pub(crate) name: String,
    /// The type of a column.
    pub(crate) data_type: Oid,
    pub(crate) need: Need,
}

impl Object {
    pub(crate) fn full_name(&self) -> String {
        if self.schema.is_empty() {
            return self.name.clone();
        }
        format!("{}.{}", self.schema, self.name)
    }
}

/// An object, and the name of one of its properties.
type PropertyName = (Oid, String);

#[derive(Debug, Clone)]
struct Property {
    value: String,
    statement: String,
}

/// A property as it was before a statement changed it.
#[derive(Debug, Clone)]
pub(crate) struct FormerProperty {
    name: PropertyName,
    statement: String,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Catalog {
    pub(crate) objects: Vec<Object>,
    pub(crate) types: Types,
    properties: BTreeMap<PropertyName, Property>,
}

impl Catalog {
    pub(crate) fn read(session: &Session, group: Group) -> Result<Self, SqlError> {
        prepare(session)?;
        let execute = |name: &str| format!("EXECUTE {name}('{group}')");
        let objects = session.rows(&execute("objects"))?.into_iter();
        let properties = session.rows(&execute("properties"))?.into_iter();
        let properties = properties.map(|[oid, name, value, statement]| {
            ((parse_oid(&oid), name), Property { value, statement })
        });
        Ok(Self {
            objects: objects.map(read_object).collect(),
            types: types::read(session, &execute("types"))?,
            properties: properties.collect(),
        })
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Object> {
        self.objects
            .iter()
            .filter(move |object| object.kind == kind)
    }

    pub(crate) fn parts(&self, kind: Kind, parent: Oid) -> impl Iterator<Item = &Object> {
        self.of_kind(kind)
            .filter(move |object| object.parent == parent)
    }

    /// Returns the properties that `later` lacks, or has with another value.
    pub(crate) fn find_changes(&self, later: &Self) -> Vec<FormerProperty> {
        let has_changed = |(name, then): &(&PropertyName, &Property)| {
            let now = later.properties.get(name);
            now.is_none_or(|now| now.value != then.value)
        };
        let changed = self.properties.iter().filter(has_changed);
        let former = changed.map(|(name, then)| FormerProperty {
            name: name.clone(),
            statement: then.statement.clone(),
        });
        former.collect()
    }

    /// Returns the statement that changes a property back, if its object still exists.
    pub(crate) fn change_back(&self, former: &FormerProperty) -> Option<String> {
        let is_owner =
            |object: &&Object| object.kind != Kind::Column && object.oid == former.name.0;
        let object = self.objects.iter().find(is_owner)?;
        let statement = former.statement.replace("{object}", &object.full_name());
        match self.properties.get(&former.name) {
            Some(now) => Some(statement.replace("{value}", &now.value)),
            None => Some(statement).filter(|sql| !sql.contains("{value}")),
        }
    }
}

/// Prepares the queries, once for a session. Planning them takes longer than running them.
fn prepare(session: &Session) -> Result<(), SqlError> {
    if !session
        .column("SELECT name FROM pg_prepared_statements")?
        .is_empty()
    {
        return Ok(());
    }
    session.run(&format!(
        "PREPARE objects (text) AS {GROUP} {OBJECTS};
         PREPARE properties (text) AS {GROUP} {PROPERTIES};
         PREPARE types (text) AS {GROUP} {} WHERE t.oid = ANY ({OWN_TYPES}) {}",
        types::QUERY,
        types::ORDER
    ))
}

fn read_object([kind, oid, parent, schema, name, data_type, need]: [String; 7]) -> Object {
    Object {
        kind: match kind.as_str() {
            "schema" => Kind::Schema,
            "relation r" | "relation p" => Kind::Table,
            "relation v" => Kind::View,
            "relation m" => Kind::MaterializedView,
            "relation i" | "relation I" => Kind::Index,
            "relation S" => Kind::Sequence,
            "type d" => Kind::Domain,
            "column" => Kind::Column,
            "constraint" => Kind::Constraint,
            "trigger" => Kind::Trigger,
            "rule" => Kind::Rule,
            "policy" => Kind::Policy,
            "statistics" => Kind::Statistics,
            "function" => Kind::Function,
            _ => Kind::Type,
        },
        oid: parse_oid(&oid),
        parent: parse_oid(&parent),
        schema,
        name,
        data_type: parse_oid(&data_type),
        need: match need.as_str() {
            "required" => Need::Required,
            "computed" => Need::Computed,
            _ => Need::Optional,
        },
    }
}
