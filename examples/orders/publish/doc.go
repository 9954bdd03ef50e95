// Package publish is the example service "orders". It publishes a known sequence of orders over mutual TLS and reports
// what the broker has acknowledged. It uses only the public client.
//
// This package is not part of the stable API, and may change in any release.
package publish
