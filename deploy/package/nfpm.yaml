# The deb and the rpm. deploy/release sets the variables; paths begin at the root of the project.
name: waxwing
version: ${VERSION}
arch: ${ARCH}
section: net
maintainer: The Waxwing authors
description: A message broker in which the certificate is the account
license: Apache-2.0
umask: 0o022
contents:
  - {src: "${BINARY}", dst: /usr/bin/waxwing, expand: true, file_info: {mode: 0o755}}
  - {src: deploy/package/waxwing.service, dst: /usr/lib/systemd/system/waxwing.service, file_info: &plain {mode: 0o644}}
  - {src: deploy/package/waxwing-cert-agent@.service, dst: /usr/lib/systemd/system/waxwing-cert-agent@.service,
     file_info: *plain}
  - {src: deploy/package/waxwing.yaml, dst: /etc/waxwing/waxwing.yaml, type: config|noreplace, file_info: *plain}
  - {src: deploy/package/policy.yaml, dst: /etc/waxwing/policy.yaml, type: config|noreplace, file_info: *plain}
  - {src: "${SHARE}/man1/*", dst: /usr/share/man/man1/, expand: true, file_info: *plain}
  - {src: "${SHARE}/completions/waxwing.bash", dst: /usr/share/bash-completion/completions/waxwing, expand: true,
     file_info: *plain}
  - {src: "${SHARE}/completions/waxwing.fish", dst: /usr/share/fish/vendor_completions.d/waxwing.fish, expand: true,
     file_info: *plain}
  - {src: "${SHARE}/completions/waxwing.zsh", dst: /usr/share/zsh/vendor-completions/_waxwing, expand: true,
     file_info: *plain, packager: deb}
  - {src: "${SHARE}/completions/waxwing.zsh", dst: /usr/share/zsh/site-functions/_waxwing, expand: true,
     file_info: *plain, packager: rpm}
  - {src: LICENSE, dst: /usr/share/doc/waxwing/copyright, file_info: *plain}
  - {src: "${NOTICES}", dst: /usr/share/doc/waxwing/THIRD_PARTY_NOTICES, expand: true, file_info: *plain}
scripts:
  postinstall: deploy/package/postinstall.sh
  preremove: deploy/package/preremove.sh
overrides: # useradd, and kill for a reload
  deb: {depends: [passwd, procps]}
  rpm: {depends: [/usr/sbin/useradd, /usr/bin/kill]}
rpm:
  buildhost: localhost
