SELECT {row_name} AS row_name,
       {reason} AS reason,
       holdfast_applies AS is_overwritten,
       holdfast_merged AS is_merged,
       holdfast_row AS row_number,
       coalesce(d.dependents, 0) AS dependents
FROM ({conflicts}) t
LEFT JOIN ({dependents}) d ON d.cause = {row_id} AND NOT holdfast_merged
WHERE holdfast_row > {after} AND ({lists_all} OR holdfast_cause IS NULL OR holdfast_cause = {row_id})
ORDER BY holdfast_row
LIMIT {limit}
