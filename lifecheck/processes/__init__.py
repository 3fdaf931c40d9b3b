"""The process monitor, which counts the processes of each check and reports exits immediately.

Callers use the module `watch`. `matching` and `cgroups` decide which processes belong to a check.
`pidfds` detects their exit, `counter` counts them, and `new_pids` finds new processes. `procfs`
reads /proc. `accelerators` are optional and only speed up detection.
"""
