-- What this server knows of changes that take a password or a privilege away, as a JSON array. Reads only.
SELECT coalesce(pg_catalog.jsonb_agg(v.entry), '[]')
  FROM (SELECT pg_catalog.jsonb_build_object('name', r.name, 'item', i.item, 'at', i.word -> 'at', 'is_login', k.is_login)
          FROM pgaa.role AS r
         CROSS JOIN LATERAL pg_catalog.jsonb_each(r.items) AS i(item, word)
         CROSS JOIN LATERAL (SELECT i.item IN ('password', 'valid until', 'login') OR i.item ~ '^(not )?on database: ') AS k(is_login)
         WHERE (i.word ->> 'at')::int8 > 0
           AND CASE WHEN i.item IN ('password', 'valid until') THEN true
                    WHEN i.item = 'noinherit' OR i.item ^@ 'not on database: ' THEN i.word ->> 'is' IS NOT NULL
                    WHEN k.is_login OR i.item IN ('role', 'superuser', 'createdb', 'createrole', 'replication', 'bypassrls') OR i.item ^@ 'member of: '
                    THEN i.word ->> 'is' IS NULL END
         UNION ALL
        SELECT pg_catalog.jsonb_build_object('node', c.node, 'number', pg_catalog.max(c.number), 'is_login', false,
                                             'grantees', pg_catalog.substring(pg_catalog.lower(c.statement), '[^[:alnum:]_](?:from|by)([^[:alnum:]_].*)'))
          FROM pgaa.schema_change AS c WHERE c.tag IN ('REVOKE', 'DROP OWNED')
         GROUP BY c.node, c.statement) AS v(entry)
