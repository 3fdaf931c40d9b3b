"""A guardian of release 0.2.0 that is still running after an upgrade starts this module."""

import runpy

runpy.run_module("watchdog.guardian.reload.worker", run_name="__main__")
