// Package tlsmetrics exports the events of an identity.Source to Prometheus. It is not part of package identity,
// because clients import that.
package tlsmetrics
