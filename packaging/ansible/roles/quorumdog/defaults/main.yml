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

# To set up replication: the inventory hosts that have PostgreSQL installed. In a new cluster, the
# database of the first one becomes the primary.
quorumdog_postgresql_servers: []
# A file on the control machine with the replication password; it may be encrypted.
quorumdog_postgresql_password: ""
# Its place on the servers, which must be `password_file` in the table [postgresql].
quorumdog_postgresql_password_file: /etc/quorumdog/replication-password
# Further options of `quorumdog postgresql prepare`, such as "--synchronous 1" or "--initdb".
quorumdog_postgresql_prepare_options: ""
# Restart the primary if `prepare` needs that.
quorumdog_postgresql_restart: false
# The hosts on which a clone may replace another database without tables, such as Debian's default.
quorumdog_postgresql_replace: []
