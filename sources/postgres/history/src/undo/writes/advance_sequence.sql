SELECT {furthest}({column}) INTO holdfast_count
FROM {target}
WHERE holdfast_applies AND holdfast_action = 'insert';
IF holdfast_count IS NOT NULL AND (pg_sequence_last_value({name}) {is_past} holdfast_count) IS NOT TRUE THEN
    IF (holdfast_count - nextval({name})) / {increment} > {MAX_SEQUENCE_STEPS} THEN
        PERFORM setval({name}, holdfast_count);
    ELSE
        PERFORM nextval({name}) FROM generate_series(1, (holdfast_count - currval({name})) / {increment});
    END IF;
END IF;
