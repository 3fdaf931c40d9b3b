"""Simulation: a whole cluster in one process, with shipped decisions and faults from a seed.

`world` runs rounds of faults (`faults`, `cuts`, `orders`), each followed by healing. `machine` has
power, a disk and two processes around the shipped `Node` and `Deadline`. The checkers only look at
what processes send, save and hold. `planted` puts bugs into the shipped code, to prove that the
checkers find them. `directed` has the schedules that are too rare for chance. `postgresql` adds the
shipped keeper and a model of PostgreSQL.
"""
