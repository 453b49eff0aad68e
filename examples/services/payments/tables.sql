CREATE TABLE payments (
    order_id bigint PRIMARY KEY,
    cents    bigint NOT NULL, -- the sum of the order's payments
    events   bigint NOT NULL  -- the number of the order's last payment
);
