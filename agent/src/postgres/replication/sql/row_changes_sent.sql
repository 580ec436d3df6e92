-- Returns a row if tables get the trigger that sends their updates and deletes. Reads only.
SELECT true FROM pgaa.local AS l WHERE l.sends_row_changes
