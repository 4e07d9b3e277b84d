-- needs: postgis
-- A column type that needs a custom coordinate system, and shapes that only the text input accepts.
CREATE EXTENSION postgis;
INSERT INTO spatial_ref_sys (srid, proj4text) VALUES (990001, '+proj=longlat +a=3396190 +b=3376200 +no_defs');
CREATE TABLE crater (id int PRIMARY KEY, place geography(point, 990001));
INSERT INTO crater VALUES (1, 'SRID=990001;POINT(137.8 -5.4)');
CREATE DOMAIN route AS geometry;
CREATE TABLE trip (id int PRIMARY KEY, line geometry, planned route, place geography);
INSERT INTO trip SELECT n, ST_MakeLine(ST_Point(0, n), ST_Point(n, 0)), NULL, 'SRID=990001;POINT(1 2)' FROM generate_series(1, 12000) AS n;
UPDATE trip SET line = ST_MakeLine(ARRAY[ST_Point(1, 1)]), planned = ST_MakeLine(ARRAY[ST_Point(2, 2, 4326)]) WHERE id = 7000;
