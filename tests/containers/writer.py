"""Inserts rising numbers until its input closes, and prints each commit with its time. Reconnects after an error."""

import itertools
import select
import sys
import time

import psycopg2

# As the manual advises.
TIMEOUTS = {"connect_timeout": 2, "tcp_user_timeout": 2000, "keepalives_idle": 1, "keepalives_interval": 1}

connection = None
for number in itertools.count(int(sys.argv[2])):
    if select.select([sys.stdin], [], [], 0.03)[0]:
        break
    try:
        connection = connection or psycopg2.connect(sys.argv[1], **TIMEOUTS)
        connection.autocommit = True
        connection.cursor().execute("insert into entry (number) values (%s)", [number])
        print("committed", number, time.time(), flush=True)
    except psycopg2.Error as error:
        print("failed", number, time.time(), *str(error).split(), flush=True)
        connection = None
