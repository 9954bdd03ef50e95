// Package crlfetch downloads revocation lists (RFC 5280) from the URLs in a node's configuration, and hands them to its
// identity.Source. It is a package of its own so that clients do not link net/http.
//
// It trusts no server: the Source verifies the signature of each list, and keeps the newest.
//
// This package is not part of the stable API, and may change in any release.
package crlfetch
