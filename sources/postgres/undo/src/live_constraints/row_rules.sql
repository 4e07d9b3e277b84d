SELECT 'check constraint ' || conname AS name,
       pg_get_expr(conbin, conrelid) AS condition,
       coalesce(conkey, '{}') AS attnums
FROM pg_constraint f
WHERE conrelid = $1
  AND contype = 'c'
  AND 0 < ALL (conkey)
  AND to_jsonb(f) ->> 'conenforced' IS DISTINCT FROM 'false'

UNION ALL (
    WITH RECURSIVE domains(attname, attnum, oid) AS (
        SELECT attname, attnum, atttypid FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped
        UNION ALL
        SELECT attname, attnum, typbasetype FROM domains JOIN pg_type USING (oid) WHERE typtype = 'd'
    )
    SELECT 'domain ' || typname,
           format('SELECT %s FROM (SELECT %I AS value) domain', rule, attname),
           ARRAY[attnum]
    FROM domains
    JOIN pg_type t USING (oid),
    LATERAL (
        SELECT pg_get_expr(conbin, 0) FROM pg_constraint WHERE contypid = t.oid AND contype = 'c'
        UNION ALL
        SELECT 'num_nulls(value) = 0' WHERE typnotnull
    ) rules (rule)
)

UNION ALL
SELECT 'the bounds of its partition',
       coalesce('SELECT ' || bounds || ' FROM (SELECT ' || casts || ') hashed', bounds),
       '{}'
FROM pg_get_partition_constraintdef($1) bounds, (
    SELECT string_agg(DISTINCT format('%1$I::%2$s AS %1$I', attname, format_type(atttypid, atttypmod)), ', ')
    FROM pg_partition_ancestors($1)
    JOIN pg_partitioned_table ON partrelid = relid AND partstrat = 'h'
    JOIN pg_attribute ON attrelid = partrelid AND attnum = ANY (partattrs)
    JOIN pg_type t ON t.oid = atttypid AND typtype = 'd'
) domains (casts)
WHERE bounds IS NOT NULL

ORDER BY 1
