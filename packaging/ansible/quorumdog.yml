# Installs or upgrades one cluster: the inventory group `quorumdog`. See docs/install.md.
- name: Install or upgrade quorumdog
  hosts: quorumdog
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - quorumdog
