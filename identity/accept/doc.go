// Package accept is how every port of a node takes connections: the accept loop, and the admission of TLS handshakes.
// Each port has a Limiter of its own, so a flood on one port takes nothing from another.
//
// The package does not count or log refusals, and it knows hosts only by their addresses.
//
// This package is not part of the stable API, and may change in any release.
package accept
