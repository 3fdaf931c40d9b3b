"""The state machine of the *keeper*, the process that manages the local PostgreSQL server.

Start reading at `phases`, then at `TABLE` in `transitions`. The state is one immutable value
(`state`), and `step.step` is the only function that derives a new one, from an event (`events`).
It asserts the `invariants` each time. These queries read a state:

- `schedule.next_action`: what to do to the server;
- `schedule.due_list_test`: how to find out whether commits obey the standby list;
- `storage.record_to_save`: what to write to the state file;
- `report.report_of`: what to send to the election and the peers, including `eligibility`;
- `commands`: how to answer an operator.

The other modules have the rules of one subject each.
"""
