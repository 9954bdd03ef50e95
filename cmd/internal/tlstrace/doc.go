// Package tlstrace records a TLS handshake and decodes its messages.
//
// Handshake keeps the bytes of both directions, and the session's secrets from crypto/tls. Decode then reads the TLS
// records (RFC 8446, and RFC 5246 for TLS 1.2), decrypts them and describes each handshake message. Capture.WritePcap
// saves both for Wireshark.
//
// It is for looking at connections that this process made itself. It decrypts nothing without their secrets.
package tlstrace
