-- Makes the module refuse all commits but the mesh's. The lock waits for the commits that the module has already admitted. Idempotent.
DO $drain$
BEGIN
    LOCK pgaa.drain IN SHARE ROW EXCLUSIVE MODE;
    INSERT INTO pgaa.drain DEFAULT VALUES ON CONFLICT DO NOTHING;
END
$drain$
