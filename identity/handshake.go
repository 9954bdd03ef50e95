package identity

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"syscall"
	"time"
)

// HandshakeMode lets a benchmark choose what clients otherwise choose themselves. It turns no check off.
type HandshakeMode struct {
	Full        bool        // offer no session, like the first client of a process
	KeyExchange tls.CurveID // the only one to offer; 0 = all that clients offer
}

type handshakeModeKey struct{}

// WithHandshakeMode returns a context under which Handshake uses a mode. If a client is dialed with it, that applies to
// its first connection.
func WithHandshakeMode(ctx context.Context, mode HandshakeMode) context.Context {
	return context.WithValue(ctx, handshakeModeKey{}, mode)
}

// keyExchanges are the defaults of crypto/tls without plain X25519. With its own list, crypto/tls would also generate a
// P-384 key for each connection, which takes a sixth of the client's time and which no broker uses. A server without a
// hybrid key exchange still gets P-384, after one more round trip.
var keyExchanges = []tls.CurveID{tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024, tls.CurveP384,
	tls.CurveP521, tls.CurveP256}

// Handshake performs the TLS handshake with a broker's client port over a dialed connection. The broker's certificate
// must be for serverName. If the handshake fails, the caller must close raw.
//
// crypto/tls discards a session whenever a handshake that resumes it fails. Handshake keeps the session if the
// connection was merely closed, or ctx has ended, as when another attempt has won. Otherwise, the clients of an
// overloaded broker would all return with full handshakes.
func (s *ClientSource) Handshake(ctx context.Context, raw net.Conn, serverName string) (*tls.Conn, error) {
	source := s.Snapshot()
	conf := source.Config(serverName)
	verifyOnce(conf)

	conf.CurvePreferences = keyExchanges
	mode, _ := ctx.Value(handshakeModeKey{}).(HandshakeMode)
	if mode.KeyExchange != 0 {
		conf.CurvePreferences = []tls.CurveID{mode.KeyExchange}
	}

	sessions := conf.ClientSessionCache
	kept := &keptSessions{ClientSessionCache: sessions, offerNone: mode.Full}
	if sessions != nil {
		conf.ClientSessionCache = kept
	}

	conn := tls.Client(raw, conf)
	err := conn.HandshakeContext(ctx)
	if err == nil {
		// Tickets arrive only with later reads. The handshake has just verified this chain, so it is in the cache.
		f := source.loaded
		kept.chainEnd, _ = verifyChain(f.verified, conn.ConnectionState().PeerCertificates, &f.trust, serverUsages, nil)
		return conn, nil
	}
	if sessions != nil && !connectionLost(err) && !errors.Is(err, ctx.Err()) {
		sessions.Put(conf.ServerName, nil)
	}
	return nil, err
}

// keptSessions is the session cache of one connection. It ignores deletions, because to put a session back afterwards
// would be too late for an attempt that overlaps.
//
// It also offers no session whose chain has expired. Without its own verification, crypto/tls checks only the
// leaf for that. VerifyConnection would then refuse a broker for a chain that it has replaced long ago.
type keptSessions struct {
	tls.ClientSessionCache
	offerNone bool
	chainEnd  time.Time // when the broker's chain expires
}

func (k *keptSessions) Get(key string) (*tls.ClientSessionState, bool) {
	if k.offerNone {
		return nil, false
	}

	session, _ := k.ClientSessionCache.Get(key)
	_, state, _ := session.ResumptionState()
	if state == nil || len(state.Extra) == 0 {
		return nil, false
	}

	chainEnd := time.Unix(int64(binary.BigEndian.Uint64(state.Extra[0])), 0)
	if !time.Now().Before(chainEnd) {
		return nil, false
	}
	return session, true
}

func (k *keptSessions) Put(key string, session *tls.ClientSessionState) {
	_, state, _ := session.ResumptionState()
	if state == nil {
		return
	}

	state.Extra = [][]byte{binary.BigEndian.AppendUint64(nil, uint64(k.chainEnd.Unix()))}
	k.ClientSessionCache.Put(key, session)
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
