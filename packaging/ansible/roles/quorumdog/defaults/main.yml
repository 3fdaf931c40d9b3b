# Required: absolute paths on the control machine.
# The result of `make deb` or `make rpm`.
quorumdog_package: ""
# The configuration file, as a Jinja template.
quorumdog_config: ""
# A key from `quorumdog key gen`; it may be encrypted with ansible-vault.
quorumdog_authkey: ""

# Restart every node even without a new package, for options that a reload does not apply.
quorumdog_restart: false
# Restart a node even if the others have no quorum without it, as in a cluster of one node.
quorumdog_allow_outage: false
# How long to wait each time for the cluster to become healthy.
quorumdog_wait_seconds: 120
