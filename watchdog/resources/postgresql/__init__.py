"""The keeper: the process that manages the PostgreSQL server of a node.

`keeper` has the main loop. It polls the server (`monitor`), asks `rules.machine` what to store,
report and do, and executes the resulting actions (`controller`). `rules` decides without I/O,
`tasks` has the background work, and `admin` is a separate program for the steps that need root.
"""
