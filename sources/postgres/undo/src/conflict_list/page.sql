SELECT {row_name} AS row_name,
       {reason} AS reason,
       holdfast_applies AS is_overwritten,
       holdfast_merged AS is_merged,
       holdfast_row AS row_number
FROM ({conflicts}) t
WHERE holdfast_row > {after}
ORDER BY holdfast_row
LIMIT {limit}
