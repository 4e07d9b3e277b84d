WITH pairs AS (
    SELECT min(holdfast_row) FILTER (WHERE holdfast_action = 'delete') AS gone,
           min(holdfast_row) FILTER (WHERE holdfast_action = 'insert') AS back
    FROM {target}
    WHERE holdfast_group > 0
    GROUP BY holdfast_group
    HAVING count(*) = 2 AND count(holdfast_conflict) = 0 AND count(DISTINCT nullif(holdfast_action, 'update')) = 2
), removed AS (
    DELETE FROM {target} t USING pairs p WHERE t.holdfast_row = p.gone RETURNING p.back AS holdfast_back, t.*
)
UPDATE {target} t
SET holdfast_action = 'update', holdfast_group = 0, holdfast_place = r.holdfast_place{set_newer_columns}
FROM removed r
WHERE t.holdfast_row = r.holdfast_back;
