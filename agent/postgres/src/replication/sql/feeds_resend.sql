-- Sends some contested rows to this node's consumers. Returns whether more may wait.
SELECT pgaa.resend_feed_rows()
