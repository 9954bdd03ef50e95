// Package collect is the example service "billing". It reads the orders that the orders service has published and
// checks that none is missing, duplicated, out of order, changed or from another publisher. It uses only the public
// client.
//
// This package is not part of the stable API, and may change in any release.
package collect
