"""Runs `daemon.reload_reader`. A 0.2.0 daemon still calls this path after a package upgrade."""

import runpy

runpy.run_module("watchdog.cli.daemon.reload_reader", run_name="__main__")
