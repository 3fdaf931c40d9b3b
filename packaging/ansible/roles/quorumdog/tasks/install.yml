- name: Copy the package
  ansible.builtin.copy:
    src: "{{ quorumdog_package }}"
    dest: /var/cache/quorumdog{{ quorumdog_package | splitext | last }}
    mode: "0644"

- name: Install the Debian package
  ansible.builtin.apt:
    deb: /var/cache/quorumdog.deb
  when: quorumdog_package.endswith('.deb')

- name: Install the RPM
  ansible.builtin.dnf:
    name: /var/cache/quorumdog.rpm
    disable_gpg_check: true # `make rpm` does not sign it
  when: quorumdog_package.endswith('.rpm')
