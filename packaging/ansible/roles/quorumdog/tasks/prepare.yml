- name: Prepare the primary
  ansible.builtin.command: >-
    quorumdog postgresql prepare --yes {{ quorumdog_postgresql_prepare_options }}
    {{ '' if quorumdog_postgresql_restart | bool else '--no-restart' }}
  register: quorumdog_prepared
  changed_when: "'nothing to change' not in quorumdog_prepared.stdout"

- name: Check that the primary needs no restart
  ansible.builtin.assert:
    that: "'restart is pending' not in quorumdog_prepared.stdout | default('')"
    fail_msg: PostgreSQL needs a restart. Run again with -e quorumdog_postgresql_restart=true.
    quiet: true
