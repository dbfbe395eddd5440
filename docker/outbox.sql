-- The table and the publication of compose.relay.yaml.
CREATE TABLE outbox (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    aggregatetype text NOT NULL,
    aggregateid text NOT NULL,
    payload jsonb
);
CREATE PUBLICATION orders FOR TABLE outbox WITH (publish = 'insert');
