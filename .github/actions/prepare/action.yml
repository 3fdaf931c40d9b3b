name: Prepare the runner
description: Installs Python and micromamba, and lets the tests run as root on the checkout.
inputs:
  python:
    description: The version of Python.
    required: true
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: ${{ inputs.python }}
    - uses: mamba-org/setup-micromamba@v2 # `make databases` installs PostgreSQL with it
      with:
        init-shell: none
    - shell: bash
      run: |
        # The daemon's and PostgreSQL's users run code from the checkout.
        chmod o+rx "$HOME"
        sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
        # Ubuntu restricts user namespaces, which the tests without root need.
        sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
        # The tests install MariaDB, which conflicts with the runner's MySQL and its data.
        sudo DEBIAN_FRONTEND=noninteractive apt-get purge -y -qq '?and(?installed,?name(^mysql-))'
        sudo rm -rf /etc/mysql /var/lib/mysql
        # The runner makes these writable for everyone, and quorumdog distrusts programs there.
        sudo chmod -R go-w /opt /usr/local/bin /usr/share
