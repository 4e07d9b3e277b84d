WITH RECURSIVE holdfast_parts (path, earlier, wrong, live) AS (
    SELECT ARRAY[]::text[], b.{column}, a.{column}, l.{column}::jsonb
    UNION ALL
    SELECT p.path || k.name, p.earlier -> k.name, p.wrong -> k.name, p.live -> k.name
    FROM holdfast_parts p,
    LATERAL (
        SELECT DISTINCT jsonb_object_keys(CASE WHEN {IS_OPENED} THEN coalesce(p.earlier, '{{}}') || p.wrong END)
    ) k (name)
    WHERE (p.earlier -> k.name)::text IS DISTINCT FROM (p.wrong -> k.name)::text
)
