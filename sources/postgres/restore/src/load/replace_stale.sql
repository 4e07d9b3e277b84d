SELECT pg_catalog.format(
    'WITH stale AS (DELETE FROM ONLY %1$s WHERE ROW(%2$s)::pg_catalog.text <> ROW(%3$s)::pg_catalog.text RETURNING *),
     fresh AS (INSERT INTO %1$s %4$s SELECT %5$s FROM stale) SELECT pg_catalog.count(*) FROM stale',
    id, generated, expressions, '(' || others || ') OVERRIDING SYSTEM VALUE', others) AS statement
FROM (
    SELECT attrelid::pg_catalog.regclass AS id,
           pg_catalog.string_agg(name, ', ' ORDER BY attnum) FILTER (WHERE attgenerated = 's') AS generated,
           pg_catalog.string_agg(expression, ', ' ORDER BY attnum) FILTER (WHERE attgenerated = 's') AS expressions,
           pg_catalog.string_agg(name, ', ' ORDER BY attnum) FILTER (WHERE attgenerated = '') AS others
    FROM pg_catalog.pg_attribute
    LEFT JOIN pg_catalog.pg_attrdef ON (adrelid, adnum) = (attrelid, attnum),
    pg_catalog.quote_ident(attname) AS name,
    pg_catalog.format('(%s)::%s', pg_catalog.pg_get_expr(adbin, adrelid), pg_catalog.format_type(atttypid, atttypmod))
        AS expression
    WHERE attnum > 0 AND NOT attisdropped
    GROUP BY attrelid
) AS tables
