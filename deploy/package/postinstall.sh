#!/bin/sh
# Runs after an installation and after an upgrade. A new broker is not started, because it has no certificate yet.
set -e
getent passwd waxwing >/dev/null ||
  useradd --system --user-group --home-dir /var/lib/waxwing --shell /usr/sbin/nologin waxwing
[ -d /etc/waxwing/tls ] || install -d -o waxwing -g waxwing -m 0700 /etc/waxwing/tls
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  # On Debian, the first one obeys policy-rc.d.
  "$(command -v deb-systemd-invoke || echo systemctl)" try-restart waxwing.service
  systemctl try-restart 'waxwing-cert-agent@*'
fi
