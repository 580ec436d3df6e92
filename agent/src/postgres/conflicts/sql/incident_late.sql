-- Records that the change $3 of a former home came too late for the row $2 of the table $1. Idempotent.
INSERT INTO pgaa.incident_outbox (id, kind, relation, key, other_relation)
VALUES (pgaa.incident_id('late', $1::text, $2::text[], $3::text), 'late', $1, $2, $1)
    ON CONFLICT DO NOTHING
