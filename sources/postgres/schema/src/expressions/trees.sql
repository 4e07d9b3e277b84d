SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       pg_catalog.concat(r.ev_qual, r.ev_action)
FROM pg_catalog.pg_rewrite AS r
JOIN pg_catalog.pg_class AS c ON c.oid = r.ev_class
WHERE d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass AND r.oid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       pg_catalog.concat(p.polqual, p.polwithcheck)
FROM pg_catalog.pg_policy AS p
JOIN pg_catalog.pg_class AS c ON c.oid = p.polrelid
WHERE d.classid = 'pg_catalog.pg_policy'::pg_catalog.regclass AND p.oid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       g.tgqual::text
FROM pg_catalog.pg_trigger AS g
JOIN pg_catalog.pg_class AS c ON c.oid = g.tgrelid
WHERE d.classid = 'pg_catalog.pg_trigger'::pg_catalog.regclass AND g.oid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       k.conbin::text
FROM pg_catalog.pg_constraint AS k
JOIN pg_catalog.pg_class AS c ON c.oid = k.conrelid
WHERE d.classid = 'pg_catalog.pg_constraint'::pg_catalog.regclass AND k.oid = d.objid
  AND (k.coninhcount = 0 OR k.convalidated)

UNION ALL
SELECT 'pg_catalog.pg_type'::pg_catalog.regclass, y.oid, y.typowner,
       k.conbin::text
FROM pg_catalog.pg_constraint AS k
JOIN pg_catalog.pg_type AS y ON y.oid = k.contypid
WHERE d.classid = 'pg_catalog.pg_constraint'::pg_catalog.regclass AND k.oid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_type'::pg_catalog.regclass, y.oid, y.typowner,
       y.typdefaultbin::text
FROM pg_catalog.pg_type AS y
WHERE d.classid = 'pg_catalog.pg_type'::pg_catalog.regclass AND y.oid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       f.adbin::text
FROM pg_catalog.pg_attrdef AS f
JOIN pg_catalog.pg_class AS c ON c.oid = f.adrelid
WHERE d.classid = 'pg_catalog.pg_attrdef'::pg_catalog.regclass AND f.oid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       pg_catalog.concat(i.indexprs, i.indpred)
FROM pg_catalog.pg_index AS i
JOIN pg_catalog.pg_class AS c ON c.oid = i.indrelid
WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND i.indexrelid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       p.partexprs::text
FROM pg_catalog.pg_partitioned_table AS p
JOIN pg_catalog.pg_class AS c ON c.oid = p.partrelid
WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND p.partrelid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       s.stxexprs::text
FROM pg_catalog.pg_statistic_ext AS s
JOIN pg_catalog.pg_class AS c ON c.oid = s.stxrelid
WHERE d.classid = 'pg_catalog.pg_statistic_ext'::pg_catalog.regclass AND s.oid = d.objid

UNION ALL
SELECT 'pg_catalog.pg_proc'::pg_catalog.regclass, p.oid, p.proowner,
       pg_catalog.concat(p.prosqlbody, p.proargdefaults)
FROM pg_catalog.pg_proc AS p
WHERE d.classid = 'pg_catalog.pg_proc'::pg_catalog.regclass AND p.oid = d.objid
