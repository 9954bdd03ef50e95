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
// connection was merely closed, or the attempt was cancelled because another one has won. Otherwise, the clients of an
// overloaded broker would all return with full handshakes.
func (s *ClientSource) Handshake(ctx context.Context, raw net.Conn, serverName string) (*tls.Conn, error) {
	conf := s.Config(serverName)
	sessions := conf.ClientSessionCache
	if sessions != nil {
		conf.ClientSessionCache = keptSessions{sessions}
	}

	conn := tls.Client(raw, conf)
	err := conn.HandshakeContext(ctx)
	if err == nil {
		return conn, nil
	}
	if sessions != nil && !connectionLost(err) && !errors.Is(err, context.Canceled) {
		sessions.Put(conf.ServerName, nil)
	}
	return nil, err
}

// keptSessions ignores deletions. To put a session back afterwards would be too late for an attempt that overlaps.
type keptSessions struct{ tls.ClientSessionCache }

func (k keptSessions) Put(key string, session *tls.ClientSessionState) {
	if session != nil {
		k.ClientSessionCache.Put(key, session)
	}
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
