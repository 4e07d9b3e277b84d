-- The writer counts the pages that it reads, so that they do not count as the backup's.
CREATE SEQUENCE writer_pages;

CREATE FUNCTION update_event(wanted bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    earlier bigint := pg_stat_get_xact_blocks_fetched('events'::regclass);
BEGIN
    UPDATE events SET views = views + 1 WHERE id = wanted;
    PERFORM setval('writer_pages', last_value + pg_stat_get_xact_blocks_fetched('events'::regclass) - earlier)
    FROM writer_pages;
END $$;
