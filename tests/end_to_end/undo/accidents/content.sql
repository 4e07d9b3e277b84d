-- Prints a line for each definition and each row. It leaves out the order of columns, because a column that comes
-- back is the last one, and the values of sequences, which never go back.
CREATE TEMPORARY VIEW relations AS
SELECT oid, oid::regclass AS name, relkind, relowner, relacl, relrowsecurity, relreplident FROM pg_class
WHERE relnamespace::regnamespace::text IN ('public', 'shop');

SELECT concat_ws(' ', 'relation', name, relkind, relowner::regrole, relacl, relrowsecurity, relreplident)
FROM relations;

SELECT concat_ws(' ', 'column', name, attname, format_type(atttypid, atttypmod), attcollation::regcollation,
    attnotnull, attidentity, attgenerated, pg_get_expr(adbin, adrelid))
FROM relations JOIN pg_attribute ON attrelid = relations.oid
    LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
WHERE relkind IN ('r', 'p', 'm', 'v') AND attnum > 0 AND NOT attisdropped;

SELECT concat_ws(' ', 'constraint', name, conname, pg_get_constraintdef(pg_constraint.oid))
FROM relations JOIN pg_constraint ON conrelid = relations.oid;

SELECT concat_ws(' ', pg_get_indexdef(indexrelid), indisvalid) FROM relations JOIN pg_index ON indrelid = oid;

SELECT concat_ws(' ', 'trigger', name, tgfoid::regproc, tgtype, tgenabled)
FROM relations JOIN pg_trigger ON tgrelid = relations.oid;

SELECT concat_ws(' ', 'policy', tablename, policyname, roles, qual) FROM pg_policies;

SELECT concat_ws(' ', 'label', enumtypid::regtype, enumsortorder, enumlabel) FROM pg_enum;

SELECT format('SELECT %L || to_jsonb(whole)::text FROM %s whole', 'row ' || name || ' ', name)
FROM relations WHERE relkind = 'r' \gexec
