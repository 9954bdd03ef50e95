// Package web serves the HTTPS port, with mutual TLS. It accepts connections and gives each client connection one
// session at the broker, so identity, policy and limits are those of the native protocol. calls.go has the table of
// calls, and package api routes them.
//
// /metrics, /livez and /readyz need no session, so they also answer while the node starts or has no quorum. A client
// needs the right observe for them. The node's own certificate may read /livez and /readyz; `waxwing
// healthcheck` uses it.
package web
