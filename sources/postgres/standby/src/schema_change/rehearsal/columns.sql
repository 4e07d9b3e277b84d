SELECT attname AS name,
       format_type(atttypid, atttypmod) AS type_name,
       'COLLATE ' || nullif(attcollation, 0)::regcollation AS collation,
       'GENERATED ALWAYS AS (' || pg_get_expr(adbin, adrelid)
           || CASE attgenerated WHEN 's' THEN ') STORED' WHEN 'v' THEN ')' END AS generation,
       attnotnull AS not_null,
       attinhcount > 0 AS is_inherited
FROM pg_attribute
LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
WHERE attnum > 0 AND NOT attisdropped
