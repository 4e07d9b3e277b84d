-- needs: periods
-- An extension whose event triggers reject grants on the objects that it manages.
CREATE EXTENSION periods CASCADE;
CREATE TABLE price (id int PRIMARY KEY, amount int);
SELECT periods.add_system_time_period('price');
SELECT periods.add_system_versioning('price');
INSERT INTO price VALUES (1, 10);
UPDATE price SET amount = 12;
GRANT SELECT ON price TO app;
