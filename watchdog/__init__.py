"""quorumdog: one daemon per node that elects a coordinator and moves a virtual IP.

Rooms: `core` decides, `wire` translates, `shell` talks, `guardian` acts on the machine.
ARCHITECTURE.md has the map and the words.
"""

__version__ = "0.4.0"
