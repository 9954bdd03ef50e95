// Package archivetest runs a cluster with an archive and tiered topics in a synctest bubble. Its bucket is a folder,
// and tests can inject a fault into each request. The tests of the archiver and the offloader share it.
//
// This package is not part of the stable API, and may change in any release.
package archivetest
