"""The former module name of `watchdog.cli.daemon.reload_reader`, which it runs.

A 0.2.0 daemon that is still running after a package upgrade starts this module for each reload.
"""

import runpy

runpy.run_module("watchdog.cli.daemon.reload_reader", run_name="__main__")
