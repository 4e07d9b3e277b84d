SELECT count(*) AS seen, count(*) FILTER (WHERE {is_filled}) AS filled
FROM ONLY {table} l
TABLESAMPLE SYSTEM (least(100, 100.0 * {SAMPLE_BYTES} / greatest(pg_relation_size({regclass}), 1)))
