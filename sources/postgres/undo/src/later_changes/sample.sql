COPY (
    SELECT {columns}, CASE WHEN {is_later} THEN l.xmin END
    FROM {sample}
    WHERE {stored_bytes} <= {MAX_ROW_BYTES}
) TO STDOUT (FORMAT binary)
