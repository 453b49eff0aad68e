CREATE TABLE orders (
    id     bigint PRIMARY KEY,
    cents  bigint NOT NULL, -- the sum of the order's items
    events bigint NOT NULL  -- the number of the order's last event
);
