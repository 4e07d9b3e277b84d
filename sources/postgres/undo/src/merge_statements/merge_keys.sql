({with_parts},
holdfast_edits AS MATERIALIZED (
    SELECT row_number() OVER () AS number,
           p.path[:cardinality(p.path) - 1] AS path,
           array_agg(p.path[cardinality(p.path)]) AS names,
           coalesce(jsonb_object_agg(p.path[cardinality(p.path)], p.earlier) FILTER (WHERE p.earlier IS NOT NULL),
                    '{{}}') AS members
    FROM holdfast_parts p
    WHERE {IS_WRONG}
    GROUP BY 2
),
holdfast_steps (number, value) AS (
    SELECT 0::int8, l.{column}::jsonb
    UNION ALL
    SELECT e.number,
           CASE
               WHEN cardinality(e.path) = 0 THEN (s.value - e.names) || e.members
               ELSE jsonb_set(s.value, e.path, ((s.value #> e.path) - e.names) || e.members)
           END
    FROM holdfast_steps s
    JOIN holdfast_edits e ON e.number = s.number + 1
)
SELECT s.value FROM holdfast_steps s ORDER BY s.number DESC LIMIT 1)
