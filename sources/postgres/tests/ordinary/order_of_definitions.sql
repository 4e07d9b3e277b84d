-- Tables that need objects which pg_dump puts after them, or after the rows.
CREATE TABLE zone (id int PRIMARY KEY, rate int);
INSERT INTO zone SELECT n, n * 2 FROM generate_series(1, 40000) AS n;
CREATE FUNCTION rate_of(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT rate FROM public.zone WHERE id = $1';
CREATE TABLE address (id serial PRIMARY KEY, zone int, rate int GENERATED ALWAYS AS (rate_of(zone)) STORED);
INSERT INTO address (zone) VALUES (1), (40000);
CREATE VIEW address_rates AS SELECT rate FROM address;
CREATE TABLE counter (id int PRIMARY KEY, n int);
CREATE FUNCTION next_number() RETURNS int BEGIN ATOMIC
  INSERT INTO counter VALUES (1, 1) ON CONFLICT ON CONSTRAINT counter_pkey DO UPDATE SET n = counter.n + 1 RETURNING n;
END;
CREATE TABLE invoice (number int DEFAULT next_number());
INSERT INTO invoice DEFAULT VALUES;
