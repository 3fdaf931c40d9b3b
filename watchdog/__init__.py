"""quorumdog: one daemon per node that elects a coordinator and moves a virtual IP.

`core` contains the election, `wire` encodes its messages, and `shell` does its network and disk
I/O. `guardian` is the privileged process that adds and removes the addresses. ARCHITECTURE.md
describes all packages and defines the terms.
"""

__version__ = "0.6.0"
