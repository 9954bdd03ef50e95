#!/bin/sh
# dpkg says "remove" and rpm says 0, unless this is an upgrade. Records, keys and the user always stay.
set -e
if [ "$1" = remove ] || [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl disable --now waxwing
  systemctl stop 'waxwing-cert-agent@*'
  systemctl disable waxwing-cert-agent@.service
fi
