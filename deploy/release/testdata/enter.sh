#!/usr/bin/env bash
# enter.sh ROOT GOROOT COMMAND...: runs a command in the Debian at ROOT, as a privileged container would. It must run in
# new namespaces for mounts and processes.
set -euo pipefail
root=$1 goroot=$2
shift 2

share() { # share OUTSIDE INSIDE
  mkdir -p "$1" "$root$2"
  mount --rbind "$1" "$root$2"
}

mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
share /dev /dev
share /sys /sys
share "$goroot" /usr/local/go

# Go finds what these two hold by its checksum, so they save time, and cannot hide a missing tool.
share "$OUTER_GOMODCACHE" /go/pkg/mod
share "$OUTER_GOCACHE" /github/home/.cache/go-build

# After chroot, the tests could not make namespaces of their own.
mkdir -p "$root/outer"
cd "$root"
pivot_root . outer
umount --lazy /outer

cd /workspace
"$@"
