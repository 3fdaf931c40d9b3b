"""The shipped keeper, election and guardian, run together against a model of PostgreSQL.

`wal` and `server` are the model; they follow PostgreSQL's source and know nothing of quorumdog.
`keeper_process` runs the keeper's own coroutines on the simulated clock (`event_loop`), with SQL,
files and signals answered by the model (`interfaces`). `jobs` stands in for the program that starts
and rewinds servers. `checkers` judges by what clients were told.

Not modelled: WAL archives and recycling, replication slots, authentication, changes of the members,
and an operator's changes of `synchronous_standby_names`.
"""
