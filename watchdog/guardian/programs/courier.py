"""Alias of `reload.worker`, for a 0.2.0 guardian that is still running after a package upgrade."""

import runpy

runpy.run_module("watchdog.guardian.reload.worker", run_name="__main__")
