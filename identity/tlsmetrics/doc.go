// Package tlsmetrics exports the events of an identity.Source to Prometheus. It is not part of package identity,
// because clients import that.
//
// This package is not part of the stable API, and may change in any release.
package tlsmetrics
