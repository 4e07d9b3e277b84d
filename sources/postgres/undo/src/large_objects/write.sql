DECLARE
  holdfast_object record;
BEGIN
  FOR holdfast_object IN SELECT * FROM ({verdicts}) v WHERE verdict = 'write' LOOP
    IF NOT holdfast_object.is_there THEN
      PERFORM pg_catalog.lo_create(holdfast_object.object);
    END IF;
    -- The sum only orders the calls: a truncation returns 0. The mode is INV_WRITE.
    PERFORM pg_catalog.lo_close(file + pg_catalog.lo_truncate64(file, 0))
    FROM pg_catalog.lo_open(holdfast_object.object, 131072) AS file;
    PERFORM pg_catalog.lo_put(p.object, p.start, p.bytes)
    FROM pg_temp.holdfast_pieces p WHERE p.object = holdfast_object.object AND NOT p.is_after;
    -- An object may end with a hole.
    PERFORM pg_catalog.lo_close(file + pg_catalog.lo_truncate64(file,
        (SELECT max(p.start) FROM pg_temp.holdfast_pieces p WHERE p.object = holdfast_object.object AND NOT p.is_after)))
    FROM pg_catalog.lo_open(holdfast_object.object, 131072) AS file;
    IF NOT holdfast_object.is_there THEN
      EXECUTE holdfast_object.description;
    END IF;
  END LOOP;
END;
