"""Valid settings with which a server does not start, because of what it has stored."""

import asyncio
from contextlib import closing

import pytest

from harness.postgresql import Instance
from tests.system.versions import major_version
from watchdog.cli.demo.lab import LabError
from watchdog.resources.postgresql import postmaster, server_files
from watchdog.resources.postgresql.session import PgSession


async def causes(data):
    with closing(await PgSession.log_in(postmaster.find(data), "postgres")) as session:
        return [one.cause for one in (await server_files.read_configuration(session)).problems]


@pytest.mark.postgresql_short
def test_a_setting_that_is_too_low_for_the_stored_state_is_found_before_the_start(make_servers):
    servers = make_servers("wal_level = logical\nmax_prepared_transactions = 5")
    server = Instance(servers.data("a"))
    origins = "max_active_replication_origins" if major_version() >= 18 else "max_replication_slots"
    slot = "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')"
    origin = """SELECT pg_replication_origin_create(x), pg_replication_origin_advance(x, '0/1')
                FROM unnest('{a,b}'::text[]) x"""
    for statement, name, low, enough in (
        (slot, "wal_level", "replica", "Logical"),
        ("", "max_replication_slots", 0, 1),
        ("BEGIN; PREPARE TRANSACTION 'x'", "max_prepared_transactions", 0, 1),
        (origin, origins, 1, 2),
    ):
        servers.ask("a", statement)
        server.configure(f"{name} = {enough}\n")
        assert asyncio.run(causes(server.data)) == []
        server.configure(f"{name} = {low}\n")
        assert f"{name} = {low} is too low" in str(asyncio.run(causes(server.data)))
        servers.stop("a")
        with pytest.raises(LabError):
            servers.start("a")
        server.configure(f"{name} = {enough}\nmax_replication_slots = 2\n")
        servers.start("a")
