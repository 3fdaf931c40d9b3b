"""The process watch, which counts the processes of each check and reports exits immediately.

`watch` is its interface. `matching` and `cgroups` decide which processes match a rule, `pidfds`
detects their exit, `counter` counts them, and `new_pids` finds new processes. `procfs` reads /proc.
`accelerators` are optional and only speed up detection.
"""
