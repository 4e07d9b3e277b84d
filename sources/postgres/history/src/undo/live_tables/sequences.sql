SELECT a.attname::text AS column_name,
       s.seqrelid::regclass::text AS name,
       s.seqincrement AS increment
FROM pg_depend d
JOIN pg_sequence s ON s.seqrelid = d.objid
JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
WHERE d.classid = 'pg_class'::regclass
  AND d.refclassid = d.classid
  AND d.refobjid = ANY ($1)
  AND d.deptype IN ('a', 'i')
  AND a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
