-- An outbox with an enum, which the owner adds. Its reader takes the rows of finished transactions.
CREATE TYPE event_kind AS ENUM ('placed', 'paid');
CREATE TABLE outbox (
    order_id bigint PRIMARY KEY,
    kind event_kind NOT NULL,
    writer xid8 NOT NULL DEFAULT pg_current_xact_id()
);
CREATE FUNCTION announce_order() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO shop.outbox (order_id, kind) VALUES (NEW.id, 'placed');
    RETURN NULL;
END $$;
CREATE TRIGGER announced AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION announce_order();
