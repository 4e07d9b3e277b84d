SELECT oid::text AS label_oid,
       xmin::text AS writer_xid,
       convert_to(enumlabel::text, getdatabaseencoding()) AS label,
       enumtypid AS type_oid
FROM pg_enum
WHERE enumtypid IN (SELECT enumtypid FROM pg_enum WHERE oid::text = ANY ($1))
ORDER BY enumtypid, enumsortorder
