# Changes nothing. A coordinator of 0.2.0 does not register with the shared storage, so an upgraded
# standby raises FENCE_UNUSABLE until the switchover, and the rolling restart would stop halfway.
- name: Look for an installed package
  ansible.builtin.stat:
    path: "{{ quorumdog_bin_dir }}/quorumdog"
    get_checksum: false
  register: quorumdog_installed

- name: Inspect the installed version and its fence agent
  ansible.builtin.script:
    cmd: inspect_node.py {{ quorumdog_bin_dir | quote }} {{ quorumdog_config_file | quote }}
    executable: "{{ quorumdog_bin_dir }}/python"
  register: quorumdog_inspection
  changed_when: false
  check_mode: false
  when: quorumdog_installed.stat.exists

# Every host fails, even a witness without the agent in a play without any_errors_fatal.
- name: Check that the upgrade need not be manual
  vars:
    quorumdog_findings: >-
      {{ ansible_play_hosts | map('extract', hostvars, 'quorumdog_inspection')
         | map(attribute='stdout_lines', default=[]) | flatten }}
  ansible.builtin.assert:
    that: not ('has_0_2' in quorumdog_findings and 'has_storage_fencing' in quorumdog_findings)
    fail_msg: >-
      This role cannot upgrade from 0.2.0 with storage fencing, because the standbys would raise
      FENCE_UNUSABLE and the run would stop halfway. Nothing was changed. Install the package on
      every node, restart the daemons by hand, standbys first, and run `quorumdog switchover` once
      (CHANGELOG.md, "Upgrading from 0.2.0"). Then run this playbook again.
      A fence agent that cannot be run also causes this refusal.
    quiet: true
