"""An Ansible connection to a test machine, whose address is the pid of its systemd."""
# ruff: noqa: INP001 Ansible would load an __init__.py as a plugin

import shutil
import subprocess

from ansible.plugins.connection import ConnectionBase

INTO = ("nsenter", "--mount", "--pid", "--net", "--ipc", "--uts", "--root", "--wd")
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}


class Connection(ConnectionBase):
    transport = "nsenter"
    has_pipelining = True

    def _connect(self):
        return self

    def exec_command(self, cmd, in_data=None, sudoable=True):
        words = [*INTO, f"--target={self._play_context.remote_addr}", "/bin/sh", "-c", cmd]
        done = subprocess.run(
            words, input=in_data or b"", capture_output=True, env=ENVIRONMENT, check=False
        )
        return done.returncode, done.stdout, done.stderr

    def put_file(self, in_path, out_path):
        shutil.copyfile(in_path, f"/proc/{self._play_context.remote_addr}/root{out_path}")

    def fetch_file(self, in_path, out_path):
        shutil.copyfile(f"/proc/{self._play_context.remote_addr}/root{in_path}", out_path)

    def close(self):
        pass
