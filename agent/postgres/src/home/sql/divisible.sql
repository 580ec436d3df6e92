-- The sequences that can have ranges, and those in $1. This node may have missed that the others have lifted a range. Reads only.
SELECT ARRAY(SELECT u.oid FROM pgaa.undivided_sequences() AS u(oid)
              UNION
             SELECT s.seqrelid FROM pgaa.user_sequences() AS s
              WHERE s.seqrelid = ANY ($1::oid[]) OR (pgaa.ranged_sequence(s.seqrelid)).seqrelid IS NOT NULL OR pgaa.is_shared(s.seqrelid)
              ORDER BY 1)
