//! What a transaction can find out about the definitions that it has changed. A step compares that with the model
//! before it commits.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::properties::Property;
use super::server_objects::ServerObjects;

/// Selects what dumps do not show: the operators that expressions mean, the keys of extensions, and `public`. Nor
/// does a twin have the order of columns in a table that inherited some until now.
///
/// It follows a definition of `foreign_extension`, and leaves out the [`ServerObjects`].
const HIDDEN_FACTS: &str = "foreign_object AS (
    SELECT classid, objid FROM pg_depend WHERE deptype = 'e' AND refobjid IN (TABLE foreign_extension)
    UNION ALL SELECT tableoid, oid FROM (
        SELECT tableoid, oid, relowner FROM pg_class UNION ALL SELECT tableoid, oid, proowner FROM pg_proc
        UNION ALL SELECT tableoid, oid, oprowner FROM pg_operator) AS o (tableoid, oid, owner)
    WHERE oid >= 16384 AND NOT pg_has_role(owner, 'USAGE')
      AND (tableoid, oid) NOT IN (SELECT classid, objid FROM pg_depend WHERE deptype = 'e')
), foreign_part AS (
    TABLE foreign_object
    UNION ALL SELECT classid, objid FROM pg_depend
    WHERE deptype IN ('a', 'i') AND (refclassid, refobjid) IN (TABLE foreign_object)
)
SELECT concat(pg_describe_object(classid, objid, objsubid), ' uses ', pg_describe_object(refclassid, refobjid, 0))
FROM pg_depend WHERE objid >= 16384 AND deptype = 'n' AND refclassid IN ('pg_operator'::regclass, 'pg_proc'::regclass)
  AND classid NOT IN ('pg_event_trigger'::regclass, 'pg_trigger'::regclass) AND (classid, objid) NOT IN (TABLE foreign_part)
UNION SELECT pg_describe_object(tableoid, oid, 0) FROM pg_constraint
WHERE contype = 'f' AND (tableoid, oid) NOT IN (TABLE foreign_part)
UNION SELECT concat('schema ', nspname) FROM pg_namespace WHERE nspname = 'public'
UNION SELECT concat('table ', c.oid::regclass, ' with the columns ', array_agg(attname ORDER BY attnum) FILTER (WHERE attnum > 0))
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
WHERE relkind = 'r' AND c.oid >= 16384 AND relnamespace::regnamespace::text !~ '^(pg_|holdfast_)' AND NOT attisdropped
  AND (c.tableoid, c.oid) NOT IN (TABLE foreign_part)
GROUP BY c.oid HAVING max(attinhcount) = 0";

pub(super) struct CatalogFacts(BTreeSet<String>);

impl CatalogFacts {
    pub(super) async fn read(session: &Session, server: &ServerObjects) -> Result<Self, Fault> {
        let sql = format!(
            "SET LOCAL search_path = '';
             WITH foreign_extension AS (SELECT oid FROM pg_extension WHERE extname = ANY ({})), {HIDDEN_FACTS}",
            server.quote_extensions()
        );
        let rows = query_rows(session, "cannot read definitions", &sql).await?;
        let mut facts: BTreeSet<String> = rows.iter().map(|row| row.text(0)).collect();
        for (statement, property) in Property::list(session).await? {
            if !property.is_tuning() {
                facts.insert(statement);
            }
        }
        Ok(Self(facts))
    }

    /// Fails with one fact that only one side has.
    pub(super) fn check_equal(&self, model: &Self) -> Result<(), Fault> {
        let missing = model.0.difference(&self.0).map(|fact| ("lack", fact));
        let surplus = self.0.difference(&model.0).map(|fact| ("have", fact));
        match missing.chain(surplus).next() {
            None => Ok(()),
            Some((verb, fact)) => Err(Fault::precondition(format!(
                "unlike a restore, it would {verb} {}",
                fact.escape_debug()
            ))),
        }
    }
}
