-- Must a person still decide on rows that an export may contain? Undone updates don't count: their incidents have the rows. Reads only.
SELECT EXISTS (SELECT FROM pgaa.open_incidents() AS i WHERE i.kind <> 'undone')
       OR EXISTS (SELECT FROM pgaa.undecided)
       OR EXISTS (SELECT FROM pgaa.repairs AS r WHERE r.rule = 'a schema change of another node excludes it')
