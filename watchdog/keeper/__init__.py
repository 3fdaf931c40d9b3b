"""Entry points of release 0.2.0. The code is in `watchdog.resources`."""
