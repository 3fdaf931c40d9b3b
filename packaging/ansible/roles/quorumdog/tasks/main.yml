- name: Check the variables
  ansible.builtin.assert:
    that:
      - quorumdog_package is search('[.](deb|rpm)$')
      - quorumdog_config | length > 0
      - quorumdog_authkey | length > 0
    fail_msg: Set quorumdog_package (a .deb or .rpm file), quorumdog_config and quorumdog_authkey.
    quiet: true

# In a string, `in` would also find db1 within db10.
- name: Check the variables for PostgreSQL
  ansible.builtin.assert:
    that:
      - quorumdog_postgresql_servers is not string
      - quorumdog_postgresql_replace is not string
      - quorumdog_postgresql_servers is subset(groups.all)
      - quorumdog_postgresql_password | length > 0
    fail_msg: >-
      Set quorumdog_postgresql_password, and write quorumdog_postgresql_servers and
      quorumdog_postgresql_replace as lists of inventory hosts.
    quiet: true
  when: quorumdog_postgresql_servers | length > 0

- name: Refuse an upgrade that must be manual
  ansible.builtin.import_tasks: check_upgrade.yml

- name: Install the package, which restarts nothing
  ansible.builtin.import_tasks: install.yml

# A node keeps its key: `quorumdog key rotate` may have replaced the one on the control machine.
- name: Install the key on a new node
  ansible.builtin.copy:
    src: "{{ quorumdog_authkey }}"
    dest: /etc/quorumdog/authkey
    mode: "0600"
    force: false
  diff: false

- name: Install the replication password on a new server
  ansible.builtin.copy:
    src: "{{ quorumdog_postgresql_password }}"
    dest: "{{ quorumdog_postgresql_password_file }}"
    mode: "0600"
    force: false
  diff: false
  when: inventory_hostname in quorumdog_postgresql_servers

- name: Install the configuration
  ansible.builtin.template:
    src: "{{ quorumdog_config }}"
    dest: "{{ quorumdog_config_file }}"
    mode: "0600"
    validate: quorumdog check --config %s
  diff: false # it may contain passwords

- name: Set up replication
  ansible.builtin.include_tasks: replication.yml
  when: quorumdog_postgresql_servers | length > 0

- name: Start the daemon
  ansible.builtin.systemd:
    name: quorumdog
    enabled: true
    state: started
  register: quorumdog_started

- name: Wait for the started nodes
  ansible.builtin.include_tasks: wait.yml
  vars:
    quorumdog_host: "{{ inventory_hostname }}"
  when: quorumdog_started is changed

# The restart and the reload follow from the state of the node, not from what this run has changed,
# so that the next run completes an interrupted one.
- name: Find out whether the daemon is older than its package
  ansible.builtin.shell: |
    set -e
    started=$(systemctl show --timestamp=unix --value -p ExecMainStartTimestamp quorumdog)
    installed=$(stat -c %Z {{ quorumdog_bin_dir }}/quorumdog)
    echo $((installed > ${started#@}))
  register: quorumdog_outdated
  changed_when: false
  check_mode: false

- name: Read the status
  ansible.builtin.command: quorumdog status --json
  register: quorumdog_status
  changed_when: false
  failed_when: quorumdog_status.rc not in [0, 1, 2]
  check_mode: false

- name: Plan the restart
  ansible.builtin.set_fact:
    quorumdog_plan:
      host: "{{ inventory_hostname }}"
      restarts: "{{ quorumdog_outdated.stdout == '1' or quorumdog_restart | bool }}"
      leads: "{{ quorumdog_before.coordinator == quorumdog_before.local }}"
  vars:
    quorumdog_before: "{{ quorumdog_status.stdout | from_json }}"

- name: Restart node by node, the coordinator last
  ansible.builtin.include_tasks: restart.yml
  loop: >-
    {{ ansible_play_hosts | map('extract', hostvars, 'quorumdog_plan') | selectattr('restarts')
       | sort(attribute='leads') | map(attribute='host') | list }}
  loop_control:
    loop_var: quorumdog_host
  when: inventory_hostname == ansible_play_hosts[0] and not ansible_check_mode

- name: Compare the configuration with the running one
  ansible.builtin.command: quorumdog reload --dry-run --json
  register: quorumdog_pending
  changed_when: false
  check_mode: false

- name: Reload the configuration
  ansible.builtin.command: quorumdog reload
  changed_when: true
  when: (quorumdog_pending.stdout | from_json).changes | length > 0

- name: Check that no option waits for a restart
  ansible.builtin.assert:
    that: (quorumdog_pending.stdout | from_json).restart | length == 0
    fail_msg: >-
      These changes need a restart: {{ (quorumdog_pending.stdout | from_json).restart | join('; ') }}.
      Run again with -e quorumdog_restart=true.
    quiet: true

- name: Find the current primary
  ansible.builtin.command: quorumdog wait --state coordinator --timeout 1s
  register: quorumdog_leads
  changed_when: false
  failed_when: quorumdog_leads.rc not in [0, 1]
  check_mode: false
  when: inventory_hostname in quorumdog_postgresql_servers

- name: Apply changed options to the current primary
  ansible.builtin.include_tasks: prepare.yml
  when: quorumdog_leads.rc | default(1) == 0
