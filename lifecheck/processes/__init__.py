"""The process monitor, which counts the processes of each check and reports exits immediately.

Callers use the module `watch`. `matching` decides which processes belong to a check, `counter`
counts them and detects their exit, and `new_pids` finds new ones. `accelerators` are optional and
only speed up detection.
"""
