-- A materialized view whose owner sees only some rows.
CREATE TABLE ticket (id int PRIMARY KEY, is_open bool);
INSERT INTO ticket VALUES (1, true), (2, false);
ALTER TABLE ticket ENABLE ROW LEVEL SECURITY;
CREATE POLICY only_open ON ticket USING (is_open);
GRANT SELECT ON ticket TO app;
GRANT CREATE ON SCHEMA public TO app;
SET ROLE app;
CREATE MATERIALIZED VIEW open_tickets AS SELECT id FROM ticket;
