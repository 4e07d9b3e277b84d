SELECT {row_name} AS row_name,
       {live_values} AS live_values,
       {target_values} AS target_values
FROM (
    SELECT * FROM {target}
    WHERE holdfast_applies AND holdfast_action = '{action}'
    ORDER BY holdfast_row
    LIMIT {SAMPLES_PER_ACTION}
) t
LEFT JOIN ONLY {table} l ON l.ctid = t.holdfast_place
ORDER BY holdfast_row
