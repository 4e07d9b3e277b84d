WITH RECURSIVE readers (oid) AS (
    SELECT unnest($1::oid[])
    UNION
    SELECT r.ev_class
    FROM readers
    JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = readers.oid
    JOIN pg_rewrite r ON d.classid = r.tableoid AND d.objid = r.oid
)
SELECT c.oid::regclass::text AS name
FROM readers
JOIN pg_class c USING (oid)
WHERE c.relkind = 'm' AND c.relispopulated
ORDER BY 1
