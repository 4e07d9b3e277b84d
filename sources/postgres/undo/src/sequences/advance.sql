SELECT furthest INTO holdfast_count FROM ({lag}) AS behind WHERE may_advance;
IF FOUND THEN
    IF (holdfast_count - nextval({sequence})) / {increment} > {MAX_STEPS} THEN
        PERFORM setval({sequence}, holdfast_count);
    ELSE
        PERFORM nextval({sequence}) FROM generate_series(1, (holdfast_count - currval({sequence})) / {increment});
    END IF;
END IF;
