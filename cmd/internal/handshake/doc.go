// Package handshake has the command that shows a TLS handshake.
package handshake
