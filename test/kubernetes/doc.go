// Package kubernetes tests the Helm chart on a real Kubernetes with one node: `make kubernetes`.
//
// The module in programs has Kubernetes, etcd, CoreDNS, Helm and cert-manager; compiling them takes about 15
// CPU-minutes the first time. The test needs root and Debian's containerd, containernetworking-plugins, catatonit,
// nftables, iproute2, kcat, curl, openssl, jq, procps and Python 3.15. It runs in namespaces of its own, so it changes
// no address, mount or kernel setting of the machine, and no process outlives it.
//
// This package is not part of the stable API, and may change in any release.
package kubernetes
