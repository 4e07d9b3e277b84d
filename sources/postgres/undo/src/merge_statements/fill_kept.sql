CREATE TEMPORARY TABLE {kept} ON COMMIT DROP AS
SELECT holdfast_row,
       {key},
       array_to_string(holdfast_doubts, ', ') AS holdfast_parts,
       ARRAY(SELECT d.name
             FROM unnest(ARRAY[{names}]::text[], j.holdfast_doubts) d (name, parts)
             WHERE d.parts IS NOT NULL) AS holdfast_columns
FROM (
    SELECT holdfast_row, {staged_key}, ARRAY[{doubts}]::text[] AS holdfast_doubts
    FROM {joined_rows}
    WHERE b.holdfast_copies IS NOT NULL AND (l.ctid IS NOT NULL OR a.holdfast_copies IS NULL)
    OFFSET 0
) j
WHERE num_nonnulls(VARIADIC holdfast_doubts) > 0
  AND NOT EXISTS (SELECT FROM {target} t WHERE t.holdfast_row = j.holdfast_row AND t.holdfast_conflict IS NOT NULL);
