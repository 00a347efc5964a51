# The files are built and staged already, and must stay as they are.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w9.zstdio

Name: trireme
Version: @VERSION@
Release: 1
Summary: Highly available Kubernetes in one program
License: Apache-2.0
# The bundled libraries must not count as those of the machine.
AutoReqProv: no
Requires: glibc >= @GLIBC@, util-linux, grep, /etc/protocols
Requires: libgcc_s.so.1()(64bit), libseccomp.so.2()(64bit)
Recommends: kmod, slirp4netns

%description
Control plane, node agent and replicated store of a Kubernetes cluster, with
containerd, runc and the network tools that a node needs. Those have their own
licences, which are in /usr/share/doc/trireme/bundled.

%install
cp -a "%{stage}/usr" "%{buildroot}"

%files
/usr/bin/trireme
/usr/lib/trireme
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/doc/trireme
/usr/share/fish/vendor_completions.d/*
/usr/share/man/man1/*
/usr/share/trireme
/usr/share/zsh/site-functions/*

%post
@postinst@

%preun
[ "$1" = 0 ] || exit 0
set -- remove
@prerm@

%postun
[ "$1" != 0 ] || set -- purge
@postrm@
