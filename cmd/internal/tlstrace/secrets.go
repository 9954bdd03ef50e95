package tlstrace

import (
	"bytes"
	"encoding/hex"
	"strings"
	"sync"
)

// Labels of secrets in the key log format of NSS, which crypto/tls writes
// (https://www.ietf.org/archive/id/draft-ietf-tls-keylogfile-02.html).
const (
	labelMaster          = "CLIENT_RANDOM"
	labelClientHandshake = "CLIENT_HANDSHAKE_TRAFFIC_SECRET"
	labelServerHandshake = "SERVER_HANDSHAKE_TRAFFIC_SECRET"
	labelClientTraffic   = "CLIENT_TRAFFIC_SECRET_0"
	labelServerTraffic   = "SERVER_TRAFFIC_SECRET_0"
)

// Secrets holds the secrets of TLS sessions in memory. Set it as tls.Config.KeyLogWriter. Whoever has them can read the
// connection, so they must not be stored beside recorded traffic that matters.
type Secrets struct {
	mu  sync.Mutex
	log bytes.Buffer // Guarded by mu.
}

// Write implements io.Writer. It gets one line at a time.
func (s *Secrets) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(line)
}

// Log returns everything in the key log format.
func (s *Secrets) Log() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return bytes.Clone(s.log.Bytes())
}

// find returns a secret of the session whose ClientHello had this random value, or nil.
func (s *Secrets) find(label string, clientRandom []byte) []byte {
	prefix := label + " " + hex.EncodeToString(clientRandom) + " "
	for line := range strings.Lines(string(s.Log())) {
		if text, ok := strings.CutPrefix(line, prefix); ok {
			secret, err := hex.DecodeString(strings.TrimSpace(text))
			if err == nil {
				return secret
			}
		}
	}
	return nil
}
