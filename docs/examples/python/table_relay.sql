-- The table that table_relay.py empties. An application inserts only `key` and `value`.
CREATE TABLE outbox (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    key text NOT NULL,
    value text NOT NULL,
    batch uuid  -- Set while the relay sends the row.
);
