package identity

import (
	"bytes"
	"compress/flate"
	"crypto/aes"
	"crypto/cipher"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"io"
	"slices"
	"sync"
)

// ticketCodec turns TLS sessions into tickets and back. A resumed handshake carries two tickets, and a session is
// mostly certificates: those presented, the same again as the verified chain, and the root. So they are compressed,
// with the roots as the dictionary. Nothing is left out: crypto/tls gets back the bytes that it gave, and checks them.
//
//	ticket = AES-256-GCM( length of head: u16 | head | DEFLATE(certificates) )
//
// The head is the session up to its first certificate. It has the session's secret, which is never compressed.
type ticketCodec struct {
	keys    []cipher.AEAD // the first is for new tickets
	roots   []byte        // the dictionary; nodes with the same keys have the same roots (see ticketKeys)
	writers sync.Pool     // reuses each *flate.Writer, because one takes a megabyte

	mu sync.Mutex

	// Guarded by mu. These cache the results of compressing and decompressing, keyed by the input.
	deflated, inflated map[string]string
	cachedBytes        int
}

// ticketCacheBytesMax is the size at which a ticketCodec forgets its results.
const ticketCacheBytesMax = 4 << 20

func newTicketCodec(keys [][32]byte, roots []*x509.Certificate) *ticketCodec {
	c := &ticketCodec{deflated: map[string]string{}, inflated: map[string]string{}}
	for _, key := range keys {
		block, _ := aes.NewCipher(key[:])              // fails only for another length
		aead, _ := cipher.NewGCMWithRandomNonce(block) // fails only for another cipher
		c.keys = append(c.keys, aead)
	}

	for _, root := range roots {
		c.roots = append(c.roots, root.Raw...)
	}

	c.writers.New = func() any {
		w, _ := flate.NewWriterDict(nil, flate.DefaultCompression, c.roots) // fails only for an unknown level
		return w
	}
	return c
}

// wrap turns a session into a ticket. It is the WrapSession callback of the client port.
func (c *ticketCodec) wrap(cs tls.ConnectionState, session *tls.SessionState) ([]byte, error) {
	state, err := session.Bytes()
	if err != nil {
		return nil, err
	}

	// The head stays uncompressed, so that the length of a ticket reveals nothing about the session's secret.
	head, _, _ := bytes.Cut(state, cs.PeerCertificates[0].Raw)
	certs := state[len(head):]
	packed := c.cached(c.deflated, certs)
	if packed == "" {
		var out bytes.Buffer
		w := c.writers.Get().(*flate.Writer)
		w.Reset(&out)
		w.Write(certs) // writing to a bytes.Buffer cannot fail
		w.Close()
		packed = out.String()
		c.writers.Put(w)
		c.remember(string(certs), packed)
	}

	plain := slices.Concat(binary.BigEndian.AppendUint16(nil, uint16(len(head))), head, []byte(packed))
	return c.keys[0].Seal(nil, nil, plain, nil), nil
}

// unwrap is the UnwrapSession callback of the client port. For a ticket that it cannot open it returns no session and
// no error, which leads to a full handshake.
func (c *ticketCodec) unwrap(ticket []byte, _ tls.ConnectionState) (*tls.SessionState, error) {
	for _, key := range c.keys {
		if plain, err := key.Open(nil, nil, ticket, nil); err == nil {
			return c.parse(plain), nil
		}
	}
	return nil, nil
}

// parse returns the session of a decrypted ticket, or nil.
func (c *ticketCodec) parse(plain []byte) *tls.SessionState {
	if len(plain) < 2 || len(plain) < 2+int(binary.BigEndian.Uint16(plain)) {
		return nil
	}

	end := 2 + int(binary.BigEndian.Uint16(plain))
	head := plain[2:end:end] // without spare capacity, so that the append below copies
	packed := plain[end:]
	certs := c.cached(c.inflated, packed)
	if certs == "" {
		r := flate.NewReaderDict(bytes.NewReader(packed), c.roots)
		out, err := io.ReadAll(io.LimitReader(r, ticketCacheBytesMax))
		if err != nil {
			return nil
		}
		certs = string(out)
		c.remember(certs, string(packed))
	}

	session, _ := tls.ParseSessionState(append(head, certs...)) // nil if an incompatible version of Go wrote it
	return session
}

func (c *ticketCodec) cached(results map[string]string, input []byte) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return results[string(input)]
}

func (c *ticketCodec) remember(certs, packed string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.cachedBytes += len(certs) + len(packed)
	if c.cachedBytes > ticketCacheBytesMax {
		clear(c.deflated)
		clear(c.inflated)
		c.cachedBytes = len(certs) + len(packed)
	}

	c.deflated[certs] = packed
	c.inflated[packed] = certs
}
