// Package dname compares the distinguished names of X.509, in the notations that people copy from other programs:
//
//	CN=Issuing CA,O=Example\, Inc.                  RFC 4514, and Go
//	issuer=O = "Example, Inc.", CN = Issuing CA     OpenSSL
//	/O=Example, Inc./CN=Issuing CA                  older releases of OpenSSL, and LibreSSL
//
// The text does not show in which direction a program has listed the attributes, so their order does not count. Neither
// do case and repeated spaces (RFC 5280, section 7.1).
//
// This package is not part of the stable API, and may change in any release.
package dname
