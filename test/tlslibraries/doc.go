// Package tlslibraries tests that the common TLS libraries accept the certificates of Waxwing's CA. Each connects to a
// real broker with mutual TLS. `make tls` runs it.
//
// This package is not part of the stable API, and may change in any release.
package tlslibraries
