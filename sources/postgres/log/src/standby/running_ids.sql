-- Selects the bounds of the snapshot, and the ids between them that run now. An id that had ended at an earlier
-- question is not asked for again.
SELECT bounds.first, bounds.next, (
    SELECT pg_catalog.string_agg(id::text, ',' ORDER BY id)
    FROM (SELECT pg_catalog.unnest(ARRAY[{running}]::int8[])
          UNION ALL
          SELECT pg_catalog.generate_series(greatest(bounds.first, {xmax}), bounds.next - 1)) AS candidate (id)
    WHERE pg_catalog.pg_xact_status(id::text::pg_catalog.xid8) = 'in progress') AS running
FROM (SELECT pg_catalog.pg_snapshot_xmin(s)::text::int8, pg_catalog.pg_snapshot_xmax(s)::text::int8
      FROM pg_catalog.pg_current_snapshot() AS s) AS bounds (first, next)
