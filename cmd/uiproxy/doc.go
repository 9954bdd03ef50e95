// Package uiproxy lets a browser without a client certificate use the web page. It serves plain HTTP on a loopback
// address, and forwards requests to a broker with the user's certificate.
//
// Whoever can use the proxy has the user's rights, so it checks every request:
//   - The path must start with a secret. A cookie would not do, because browsers send it to every port of a host.
//   - Host must be the proxy's own address, which defeats DNS rebinding.
//   - The request must not come from another origin. Other ports of localhost are other origins.
//
// This package is not part of the stable API, and may change in any release.
package uiproxy
