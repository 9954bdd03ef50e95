package identity

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"
)

// Handshake performs the TLS handshake with a broker's client port over a dialed connection. The broker's certificate
// must be for serverName. If the handshake fails, the caller must close raw.
//
// crypto/tls discards a session whenever a handshake that resumes it fails. Handshake keeps the session if the
// connection was merely closed. Otherwise, clients that an overloaded broker turns away would all return with full
// handshakes.
func (s *ClientSource) Handshake(ctx context.Context, raw net.Conn, serverName string) (*tls.Conn, error) {
	conf := s.Config(serverName)
	var session *tls.ClientSessionState
	if conf.ClientSessionCache != nil {
		session, _ = conf.ClientSessionCache.Get(conf.ServerName)
	}

	conn := tls.Client(raw, conf)
	err := conn.HandshakeContext(ctx)
	if err == nil {
		return conn, nil
	}
	if session != nil && connectionLost(err) {
		conf.ClientSessionCache.Put(conf.ServerName, session)
	}
	return nil, err
}

// connectionLost reports whether a handshake failed only because the connection ended, and not because one side refused
// the other.
func connectionLost(err error) bool {
	for _, end := range []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE} {
		if errors.Is(err, end) {
			return true
		}
	}
	return false
}
