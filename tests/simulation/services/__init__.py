"""The shipped service runner, with models of Redis, MariaDB and their OCF agents.

The runner's rules, its main loop and its clients for both servers run unchanged. The model replaces
`ServiceWorker`, the files and the sockets. Agent behaviour follows resource-agents 4.12, and the
servers have the settings that docs/ocf-agents.md prescribes.
"""
