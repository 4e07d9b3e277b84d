WITH updated AS (
    SELECT holdfast_row, {old_columns} AS old_columns, {is_of_undo} AS is_of_undo
    FROM {joined_rows}
    WHERE {IS_UPDATED}
)
UPDATE {after} a
SET holdfast_repaired = a.holdfast_repaired | u.old_columns
FROM updated u
WHERE u.holdfast_row = a.holdfast_row
  AND u.old_columns <> 0
  AND NOT (SELECT bool_or(is_of_undo) FROM updated);
