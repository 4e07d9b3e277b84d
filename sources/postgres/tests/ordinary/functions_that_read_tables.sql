-- Generated columns and an index that read other tables indirectly. Each table is created before those that it reads.
SET check_function_bodies = off;
CREATE FUNCTION find_rate(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT rate FROM public."Zone Rates" WHERE id = $1';
CREATE FUNCTION rate_of(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN public.find_rate($1); END';
CREATE FUNCTION price_of(int) RETURNS int LANGUAGE plpgsql IMMUTABLE
  AS 'DECLARE found int; BEGIN found := price FROM public.offers WHERE id = $1; RETURN found; END';
CREATE OPERATOR ### (RIGHTARG = int, FUNCTION = price_of);
CREATE TABLE bills (id int PRIMARY KEY, price int GENERATED ALWAYS AS (### id) STORED);
CREATE TABLE parcels (id int PRIMARY KEY);
CREATE INDEX ON parcels (rate_of(id));
CREATE TABLE prices (id int PRIMARY KEY, price int GENERATED ALWAYS AS (2 * rate_of(id)) STORED) PARTITION BY RANGE (id);
CREATE TABLE prices_all PARTITION OF prices DEFAULT;
CREATE VIEW offers AS TABLE prices;
CREATE TABLE "Zone Rates" (id int PRIMARY KEY, rate int);
CREATE TABLE unread (id int PRIMARY KEY);
INSERT INTO "Zone Rates" VALUES (1, 7);
INSERT INTO prices VALUES (1);
INSERT INTO parcels VALUES (1);
INSERT INTO bills VALUES (1);
