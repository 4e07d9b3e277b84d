WITH line AS (
    SELECT substring(left(data, 400) FROM '^table (.*?): (?:INSERT|UPDATE|DELETE|TRUNCATE):') AS changed
    FROM pg_catalog.pg_logical_slot_peek_changes($1::text::name, NULL, $2::int4, 'skip-empty-xacts', 'on')
), other_table AS (
    -- A partition may belong to a named table.
    SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name
    FROM pg_catalog.pg_class AS c
    JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r'
      AND pg_catalog.cardinality($3::text[]) > 0
      AND NOT $3 && ARRAY['*', n.nspname || '.*', n.nspname || '.' || c.relname]
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_inherits WHERE inhrelid = c.oid)
)
SELECT count(*) >= $2 OR count(*) FILTER (
    WHERE NOT pg_catalog.starts_with(changed, 'holdfast_') AND changed NOT IN (SELECT name FROM other_table)
) > 0
FROM line
