-- The terms of the sites' homes, by which their late commits are known. docs/design/site-homes.md

-- The module replaces both bodies. In an apply worker the first returns the home and the term that have admitted the current transaction,
-- and how many nodes had it before its client got an answer. The second waits for the workers' transactions of a home.
CREATE OR REPLACE FUNCTION pgaa.admission() RETURNS int8[] LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE OR REPLACE FUNCTION pgaa.lock_home(home int8) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';

-- The site's home that has admitted the current transaction, or else 0.
CREATE OR REPLACE FUNCTION pgaa.admitting_home() RETURNS int8 LANGUAGE sql RETURN coalesce((pgaa.admission())[1], 0);

CREATE OR REPLACE FUNCTION pgaa.latest_lease_term(wanted int8) RETURNS pgaa.lease_term LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT t FROM pgaa.lease_term AS t WHERE t.home = wanted ORDER BY t.term DESC, t.node LIMIT 1);
END
$function$;

-- A new home calls it before it takes writes. `silent` are the servers that gave its election no position.
CREATE OR REPLACE FUNCTION pgaa.record_term(home int8, term int8, former int8, silent int8[], is_forced boolean) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
#variable_conflict use_variable
BEGIN
    IF home = 0 AND (NOT pgaa.has_one_writer() OR pgaa.lacks_module()) THEN
        RETURN;
    END IF;
    PERFORM pgaa.lock_home(home);
    -- The terms of a restored mesh begin at 1.
    DELETE FROM pgaa.lease_term AS t WHERE t.home = home AND t.term >= term AND (home = 0 OR pgaa.origin_of(t.node) IS NULL);
    IF (pgaa.latest_lease_term(home)).term > term THEN
        RAISE EXCEPTION 'another node has taken this home by force';
    ELSIF EXISTS (SELECT FROM pgaa.displaced_commit AS d WHERE d.home = home) THEN
        RAISE EXCEPTION 'this node has a part of a late commit';
    END IF;
    INSERT INTO pgaa.lease_term
    VALUES (home, pgaa.own_number(), term, pg_catalog.clock_timestamp(), CASE WHEN NOT is_forced THEN pg_catalog.cardinality(silent) END,
            ARRAY(SELECT s.node FROM pg_catalog.unnest(silent) AS s(node)
                   WHERE s.node = former OR s.node IN (SELECT t.node FROM pgaa.lease_term AS t WHERE t.home = home)),
            pg_catalog.clock_timestamp())
        ON CONFLICT ON CONSTRAINT lease_term_pkey DO UPDATE
       SET term = excluded.term, began_at = excluded.began_at, missing = excluded.missing, unfenced = excluded.unfenced,
           late_until = excluded.late_until;
END
$function$;

-- The trigger of pgaa.lease_term. After a forced move the former home writes until it learns of the new term, at the latest here.
CREATE OR REPLACE FUNCTION pgaa.enter_lease_term() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF NEW.missing IS NULL AND pg_catalog.current_setting('application_name') ^@ 'pglogical apply' THEN
        PERFORM pgaa.enter_site_phase(NEW.term, 0, 0, NEW.home, false);
        -- A commit that has passed its check gets its time a moment later.
        NEW.late_until := pg_catalog.clock_timestamp() + interval '1 s';
    END IF;
    PERFORM pgaa.lock_home(NEW.home), pgaa.invalidate_relation(TG_RELID);
    RETURN NEW;
END
$function$;

-- For the module: the latest term, the origin of its node, `late_until` in microseconds, and the origins of its unfenced predecessors.
CREATE OR REPLACE FUNCTION pgaa.site_term(home int8) RETURNS int8[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN (SELECT ARRAY[t.term, coalesce(pgaa.origin_of(t.node), 0)::int8,
                         (extract(epoch FROM t.late_until - '2000-01-01 00:00+00') * 1000000)::int8]
                   || ARRAY(SELECT o.origin::int8 FROM pg_catalog.unnest(t.unfenced) AS u(node), pgaa.origin_of(u.node) AS o(origin)
                             WHERE o.origin IS NOT NULL)
              FROM pgaa.latest_lease_term(home) AS t WHERE t.term IS NOT NULL);
END
$function$;
