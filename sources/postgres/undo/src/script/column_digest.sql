SELECT encode(sha256(convert_to(string_agg(definition, ', ' ORDER BY attname), getdatabaseencoding())), 'hex')
FROM (
    SELECT attname, concat_ws(' ', attname, typname, atttypmod) AS definition
    FROM pg_catalog.pg_attribute
    JOIN pg_catalog.pg_type t ON t.oid = atttypid
    WHERE attrelid = {table} AND attnum > 0 AND NOT attisdropped
) c
