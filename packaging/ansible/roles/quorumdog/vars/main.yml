# Where the package installs its programs, and where the daemon reads its configuration.
quorumdog_bin_dir: /usr/lib/quorumdog/bin
quorumdog_config_file: /etc/quorumdog/quorumdog.conf
