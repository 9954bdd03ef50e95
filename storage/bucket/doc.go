// Package bucket stores objects that never change, in a folder or in an S3 store.
//
// An object appears whole or not at all, and is durable when Put returns. The package does not know what objects
// contain: it neither encrypts them nor proves who wrote them. It starts no goroutines except those of net/http, which
// end with their idle connections. So it cannot interrupt a system call that hangs on a network file system.
//
// This package is not part of the stable API, and may change in any release.
package bucket
