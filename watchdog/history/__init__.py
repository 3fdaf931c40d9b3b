"""The event history of a node, stored in its data directory.

Every process sends its log lines (`sink`) to the history process (`writer`), which appends them to
size-limited files (`file`). `moves` finds the changes of coordinator in the histories of all nodes,
and `causes` explains them.
"""
