"""Applications that rely on locks: Procrastinate's job queue, and transfers between accounts.

  bank.py CONNINFO install   creates their tables
  bank.py CONNINFO run       works until it is terminated, and prints what the database has acknowledged

They know nothing of the mesh. After an error they connect again, as under a supervisor.
"""

import asyncio
import logging
import random
import sys
import time

import procrastinate
import psycopg

ACCOUNTS = 10
WORKERS = 2
CONNINFO = sys.argv[1]


def new_app():
    connector = procrastinate.PsycopgConnector(conninfo=CONNINFO, min_size=1, max_size=2, timeout=3)
    app = procrastinate.App(connector=connector)

    @app.task(name="work", pass_context=True)
    async def work(context):
        print("claimed", context.job.id, flush=True)

    return app


async def work():
    async with new_app().open_async() as app:
        await app.run_worker_async(install_signal_handlers=False, fetch_job_polling_interval=0.2)


async def defer():
    async with new_app().open_async() as app:
        while True:
            print("deferred", await app.configure_task("work").defer_async(), flush=True)
            await asyncio.sleep(0.1)


async def transfer():
    async with await psycopg.AsyncConnection.connect(CONNINFO) as connection:
        while True:
            source, target = random.sample(range(ACCOUNTS), 2)
            query = "select id, balance from account where id in (%s, %s) order by id for update"
            balances = dict(await (await connection.execute(query, (source, target))).fetchall())
            for account, change in ((source, -1), (target, 1)):
                update = "update account set balance = %s where id = %s"
                await connection.execute(update, (balances[account] + change, account))
            insert = "insert into transfer (source, target) values (%s, %s) returning id"
            added = await connection.execute(insert, (source, target))
            (key,) = await added.fetchone()
            await connection.commit()
            print("transferred", key, round(time.monotonic() * 1000), flush=True)
            await asyncio.sleep(0.02)


async def supervise(program):
    while True:
        try:
            await program()
        except (psycopg.Error, procrastinate.exceptions.ConnectorException) as error:
            cause = error if isinstance(error, psycopg.Error) else error.__cause__
            # Lost connections, rollbacks, a full disk, and a node that is not the home.
            if not (getattr(cause, "sqlstate", None) or "08").startswith(("08", "40", "53", "57", "25006")):
                raise
        await asyncio.sleep(0.02)


async def run():
    await asyncio.gather(*map(supervise, [defer, transfer, *[work] * WORKERS]))


async def install():
    async with new_app().open_async() as app:
        await app.schema_manager.apply_schema_async()
    with psycopg.connect(CONNINFO) as connection:
        connection.execute("create table account (id int primary key, balance int not null)")
        connection.execute("create table transfer (id serial primary key, source int not null, target int not null)")
        connection.execute("insert into account select generate_series(0, %s), 100", (ACCOUNTS - 1,))


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    asyncio.run({"install": install, "run": run}[sys.argv[2]]())
