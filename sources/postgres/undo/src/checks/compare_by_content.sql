WITH staged AS (
    SELECT holdfast_row,
           coalesce(b.holdfast_copies, 0) AS holdfast_before,
           coalesce(a.holdfast_copies, 0) AS holdfast_after,
           {was_changed} AS holdfast_other_change,
           coalesce(a.holdfast_added_since, b.holdfast_added_since) <> 0 AS holdfast_added_since,
           {staged_values}
    FROM {both_sides}
), live AS (
    SELECT s.holdfast_row,
           l.ctid AS holdfast_place,
           row_number() OVER (PARTITION BY s.holdfast_row) AS holdfast_copy
    FROM ONLY {table} l
    JOIN staged s ON {live_text} = {staged_text}
), counted AS (
    SELECT s.*, coalesce(n.copies, 0) AS holdfast_live
    FROM staged s
    LEFT JOIN (SELECT holdfast_row, count(*) AS copies FROM live GROUP BY 1) n USING (holdfast_row)
)
SELECT c.holdfast_row,
       l.holdfast_place,
       0 AS holdfast_group,
       CASE
           WHEN holdfast_live < holdfast_before THEN 'insert'
           WHEN holdfast_live > holdfast_before AND holdfast_live <= holdfast_after THEN 'delete'
       END AS holdfast_action,
       CASE
           WHEN holdfast_live <> holdfast_after
               THEN 'such rows were added or removed since'
           WHEN holdfast_other_change
               THEN '{CHANGED_BETWEEN}'
           WHEN holdfast_added_since
            AND (SELECT bool_or(holdfast_added_since) IS NOT false FROM staged WHERE holdfast_before > holdfast_after)
               THEN 'such rows were added and removed since'
       END AS holdfast_conflict,
       {final_values}
FROM counted c
CROSS JOIN generate_series(
    least(holdfast_live, holdfast_before) + 1,
    greatest(holdfast_live, holdfast_before) + (holdfast_live = holdfast_before)::int
) AS holdfast_number
LEFT JOIN live l ON (l.holdfast_row, l.holdfast_copy) = (c.holdfast_row, holdfast_number)
WHERE EXISTS (SELECT FROM counted WHERE holdfast_live <> holdfast_before)
