- name: Find out whether this node has been started before
  ansible.builtin.find:
    paths: [/var/lib/quorumdog, /etc/systemd/system/multi-user.target.wants]
    patterns: [guardian.keeper, quorumdog.service]
    file_type: any
  register: quorumdog_traces

# The first server of an existing cluster may have been reinstalled. Its empty database must not
# become a primary, so a cluster counts as new only if all its servers were inspected.
- name: Decide whether this node has the first primary
  ansible.builtin.set_fact:
    quorumdog_is_first_primary: >-
      {{ inventory_hostname == quorumdog_postgresql_servers[0]
         and quorumdog_postgresql_servers is subset(ansible_play_batch)
         and ansible_play_batch | map('extract', hostvars, 'quorumdog_traces')
             | sum(attribute='matched') == 0 }}

- name: Prepare the first primary
  ansible.builtin.import_tasks: prepare.yml
  when: quorumdog_is_first_primary

- name: Clone the standbys
  ansible.builtin.command:
    cmd: >-
      quorumdog postgresql clone --if-needed
      {{ '--yes' if inventory_hostname in quorumdog_postgresql_replace else '' }}
    stdin: "no"
  register: quorumdog_cloned
  changed_when: quorumdog_cloned.rc == 0 and 'nothing to change' not in quorumdog_cloned.stdout
  failed_when: quorumdog_cloned.rc != 0 and 'not confirmed' not in quorumdog_cloned.stderr
  throttle: 1
  when: inventory_hostname in quorumdog_postgresql_servers and not quorumdog_is_first_primary

- name: Check that no other database is in the way
  ansible.builtin.assert:
    that: quorumdog_cloned.rc | default(0) == 0
    fail_msg: >-
      {{ inventory_hostname }} has another database, which was not changed. To replace it with a
      standby, add this host to the list quorumdog_postgresql_replace.
    quiet: true
