-- The table that table_relay.py empties. An application inserts only `key` and `value`.
CREATE TABLE outbox (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    event_id uuid NOT NULL DEFAULT gen_random_uuid(),  -- Unlike `id`, it is never given out again after a failover.
    key text NOT NULL,
    value text NOT NULL,
    batch uuid  -- Set while the relay sends the row.
);
