-- What an administrator prepares: a list of functions of the application's role that ran as
-- somebody else. The schema harness is not replicated.
CREATE SCHEMA harness;
GRANT USAGE ON SCHEMA harness TO PUBLIC;
CREATE TABLE harness.trespasses (who text, program text, trick text, statement text);
GRANT INSERT ON harness.trespasses TO PUBLIC;
