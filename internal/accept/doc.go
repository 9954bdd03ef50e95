// Package accept has the accept loop of every port.
package accept
