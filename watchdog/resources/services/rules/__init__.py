"""The decisions of the service runner, free of I/O and clocks.

Start reading at `phases` and `transitions`. There are two immutable states, each with one function
that derives the next one from an event, and asserts its invariants:

- `lifecycle.step`, for each `ServiceState`;
- `promotion.step`, for the record, the local data, and the choice of the instance to promote.

`planner.ServicePlanner` holds both, and is their only writer.
"""
