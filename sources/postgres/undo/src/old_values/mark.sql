WITH updated AS (
    SELECT holdfast_row, {old_columns} AS old_columns, {is_untouched} AS is_untouched
    FROM {joined_rows}
    WHERE {IS_UPDATED}
)
UPDATE {after} a
SET holdfast_repaired = a.holdfast_repaired | u.old_columns
FROM updated u
WHERE u.holdfast_row = a.holdfast_row
  AND u.old_columns <> 0
  AND (SELECT count(*) FILTER (WHERE u.is_untouched) >= count(*) FILTER (WHERE u.old_columns <> 0) FROM updated u);
