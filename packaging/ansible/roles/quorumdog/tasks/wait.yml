- name: Wait for a healthy cluster, as seen by {{ quorumdog_host }}
  ansible.builtin.command: quorumdog status
  delegate_to: "{{ quorumdog_host }}"
  register: quorumdog_health
  until: quorumdog_health.rc == 0
  retries: "{{ quorumdog_wait_seconds | int // 2 + 1 }}"
  delay: 2
  changed_when: false
  when: not ansible_check_mode
