SELECT furthest, {may_advance} AS may_advance
FROM (
    SELECT {furthest}::int8 AS furthest, pg_sequence_last_value({sequence}) AS last_value
    FROM {target}
    WHERE holdfast_applies AND holdfast_action <> 'delete'
    HAVING count(*) > 0
) AS written
CROSS JOIN LATERAL (SELECT coalesce(last_value::numeric, {first_value}::numeric - {increment}) AS reached) AS state
WHERE (furthest - reached) / {increment} > 0