# Restarts `quorumdog_host`. The first host of the play runs this for all hosts, so a failure stops
# the whole upgrade.
- name: Wait before the restart
  ansible.builtin.import_tasks: wait.yml

- name: Restart one node
  delegate_to: "{{ quorumdog_host }}"
  vars:
    quorumdog_now: "{{ quorumdog_current.stdout | from_json }}"
    quorumdog_weight: >-
      {{ quorumdog_now.membership.seats | selectattr('name', '==', quorumdog_now.local)
         | sum(attribute='weight') }}
  block:
    - name: Read the status of {{ quorumdog_host }}
      ansible.builtin.command: quorumdog status --json
      register: quorumdog_current
      changed_when: false

    - name: Check that the quorum does not need {{ quorumdog_host }}
      ansible.builtin.assert:
        that: quorumdog_now.quorum.have - quorumdog_weight | int >= quorumdog_now.quorum.need
        fail_msg: >-
          Restarting {{ quorumdog_host }} would cost the quorum, and with it the VIPs. Add a witness,
          or run again with -e quorumdog_allow_outage=true.
        quiet: true
      when:
        - not quorumdog_allow_outage | bool
        # In a two-node mode, a node that stops leaves the deciding vote to its peer.
        - quorumdog_now.two_node.mode | default('off', true) == 'off'

    - name: Move the VIPs away from {{ quorumdog_host }}
      ansible.builtin.command: quorumdog switchover --wait --reason "rolling restart"
      changed_when: true
      when:
        - quorumdog_now.coordinator == quorumdog_now.local
        - quorumdog_now.nodes | selectattr('role', '==', 'member') | list | length > 1

    - name: Wait after the switchover
      ansible.builtin.import_tasks: wait.yml

    - name: Restart the daemon on {{ quorumdog_host }}
      ansible.builtin.systemd:
        name: quorumdog
        state: restarted

- name: Wait after the restart
  ansible.builtin.import_tasks: wait.yml
