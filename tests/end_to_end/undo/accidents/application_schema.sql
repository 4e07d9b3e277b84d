-- Follows the test application's own schema, and makes its rows the same in every database.
UPDATE orders SET placed_at = timestamptz '2026-01-01' + id * interval '1 day';
UPDATE customers SET profile = profile || '{"plan": "pro", "newsletter": true}' WHERE id % 3 = 0;
UPDATE products SET price = price + 0.49;
INSERT INTO migrations VALUES (1);
