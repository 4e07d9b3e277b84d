SELECT CASE
    WHEN pg_catalog.pg_relation_size(c.oid) > {MAX_COUNTED_BYTES} AND c.reltuples > 0 THEN c.reltuples::int8
    ELSE (SELECT count(*) FROM ONLY {table})
END
FROM pg_catalog.pg_class c
WHERE c.oid = {regclass}
