// Package launch starts brokers as child processes and waits until they serve: for demo, dev, benchmarks and tests. The
// child reports its addresses through a pipe as soon as it is ready, so nobody polls and port 0 works.
//
// A Site writes the certificates and configurations of brokers that live for one run. A Delay puts them far apart.
//
// The caller chooses the binary: commands run their own executable; tests run the test binary, which then acts as the
// command. On Linux a child dies with its parent.
//
// This package is not part of the stable API, and may change in any release.
package launch
