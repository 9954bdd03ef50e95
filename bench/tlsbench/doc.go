// Package tlsbench makes TLS connections to a broker with settings that the public client hides: one key exchange,
// with or without session resumption, and a count of the bytes. It also has the baseline for a broker's handshakes: a
// plain crypto/tls server, and the key exchange alone.
//
// Its connections only say HELLO: the benchmark publishes with the public client. Identity and the checks of the
// broker's certificate are those of every client (package identity).
//
// This package is not part of the stable API, and may change in any release.
package tlsbench
