-- Notes whether the server has the module. Returns a row if that has changed.
SELECT true WHERE pgaa.note_module()
