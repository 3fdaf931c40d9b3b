"""The reload validator under its 0.2.0 module path, for daemons still running after an upgrade."""

import runpy

runpy.run_module("watchdog.cli.daemon.reload_reader", run_name="__main__")
