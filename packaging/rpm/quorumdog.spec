# `make rpm` builds this; rpm.sh defines the macros and prepares the files.
# The scriptlets run the scripts of the Debian package, with the arguments that dpkg would pass.

# The files are final: no stripping, byte-compiling or rewriting of interpreter lines.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w1.xzdio
%global home /usr/lib/quorumdog

Name: quorumdog
Version: %{number}
Release: %{build_number}
Summary: Elects one coordinator and keeps the virtual IP on it
Group: System/Daemons
Packager: quorumdog maintainers
License: MIT AND MIT-0 AND Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND PSF-2.0
# Otherwise the package would offer its private libraries, and require all versions of Python.
AutoReqProv: no
Requires: (%{pythons})
Requires: libc.so.6(GLIBC_%{glibc})(64bit), libgcc_s.so.1()(64bit), libstdc++.so.6()(64bit)
Requires: (iproute or iproute2), /usr/bin/setpriv, /usr/bin/find, /usr/sbin/useradd
# The system call filter of RHEL 8's systemd 239 denies pidfd_open, and the Ansible role needs 251.
Requires: systemd >= 251
Suggests: nftables, resource-agents, fence-agents-all

%description
One daemon per node. The nodes elect one coordinator by quorum; it alone
holds the virtual IPs and runs the hooks of your service.

The package contains the Python libraries that it needs, for each supported
version of Python.

%install
cp -a %{tree}/. %{buildroot}/
ln -s ../../../bin/python3 %{buildroot}%{home}/bin/python

%pre
if [ "$1" -eq 1 ]; then
    set -- install
else
    # Compiled files do not belong to the package, and would keep obsolete directories.
    find %{home}/lib/site-packages -name __pycache__ -prune -exec rm -rf {} +
    set -- upgrade
fi
%include %{checkout}/packaging/debian/preinst

# Not in the post scriptlet, when the obsolete files of the former version still exist.
%posttrans
%{home}/libexec/select_python.sh
set -- configure
%include %{checkout}/packaging/debian/postinst

%triggerpostun -- python3, python3.11, python3.12, python3.13, python3.14, python3.15
[ -e %{home}/bin/python ] || %{home}/libexec/select_python.sh || true

%preun
[ "$1" -eq 0 ] || exit 0
rm -f /etc/systemd/system/*.wants/quorumdog.service /etc/systemd/system/*.wants/quorumdog@*.service \
    /etc/systemd/system/*.wants/quorumdog-awake.service
set -- remove
%include %{checkout}/packaging/debian/prerm

%postun
[ "$1" -eq 0 ] || exit 0
set -- remove
%include %{checkout}/packaging/debian/postrm

%files
%dir /etc/needrestart
%dir /etc/needrestart/conf.d
%config(noreplace) /etc/needrestart/conf.d/zz-quorumdog.conf
/usr/bin/quorumdog
%dir %{home}
%dir %{home}/bin
%ghost %{home}/bin/python
%{home}/bin/quorumdog
%{home}/lib
%{home}/libexec
%{home}/pyvenv.cfg
/usr/lib/systemd/system/*.service
/usr/lib/sysusers.d/quorumdog.conf
/usr/lib/tmpfiles.d/quorumdog.conf
/usr/share/quorumdog
%dir /usr/share/doc/quorumdog
%license /usr/share/doc/quorumdog/copyright
%doc /usr/share/man/man*/*
/usr/share/bash-completion/completions/quorumdog
/usr/share/fish/vendor_completions.d/quorumdog.fish
/usr/share/zsh/site-functions/_quorumdog

%changelog
* %{day} quorumdog maintainers - %{number}-%{build_number}
- See /usr/share/quorumdog/CHANGELOG.md.
