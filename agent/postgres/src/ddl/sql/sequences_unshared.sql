-- Could the nodes take blocks of a sequence that has neither blocks nor ranges? Reads only.
SELECT CASE WHEN pgaa.takes_blocks() THEN EXISTS (SELECT FROM pgaa.undivided_sequences()) ELSE false END
