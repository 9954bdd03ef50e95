package tlstrace

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// recordType is the type of a TLS record.
type recordType uint8

// Types of records (RFC 8446, section 5.1).
const (
	recordChangeCipherSpec recordType = 20
	recordAlert            recordType = 21
	recordHandshake        recordType = 22
	recordData             recordType = 23
)

const (
	recordHeaderBytes = 5
	recordBytesMax    = 1<<14 + 2048
	messageBytesMax   = 1 << 20
)

// Trace is a decoded handshake.
type Trace struct {
	Version     string // "TLS 1.3"
	CipherSuite string
	Resumed     bool // an earlier session was continued, without certificates
	Messages    []Message
}

// Message is one message of a handshake, in the order in which the client sent or received it.
type Message struct {
	Name       string // as in the RFC, for example "ClientHello"
	FromClient bool
	At         time.Duration // the time since the first byte of the connection
	Size       int           // bytes, without the record around it
	Encrypted  bool
	Fields     []Field // its contents
	Proves     string  // what it proves to the other side
}

// Field is one value in a message. A certificate chain has several fields of one name.
type Field struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// Bytes is the size of all messages of one side.
func (t *Trace) Bytes(fromClient bool) (n int) {
	for i := range t.Messages {
		if m := &t.Messages[i]; m.FromClient == fromClient {
			n += m.Size
		}
	}
	return n
}

// Duration is the time from the first byte to the last message.
func (t *Trace) Duration() time.Duration {
	if len(t.Messages) == 0 {
		return 0
	}
	return t.Messages[len(t.Messages)-1].At
}

// Decode decodes the handshake at the beginning of a recorded connection, and everything that either side adds to it
// later: session tickets, alerts, new keys. Application data is left out. If something cannot be decoded, the trace has
// the messages before it.
func Decode(segments []Segment, s *Secrets) (*Trace, error) {
	d := &decoder{secrets: s, trace: &Trace{}}
	for i := range segments {
		segment := &segments[i]
		d.at = segment.At.Sub(segments[0].At)
		side := &d.server
		if segment.FromClient {
			side = &d.client
		}

		side.fromClient = segment.FromClient
		side.buf = append(side.buf, segment.Data...)
		if err := d.records(side); err != nil {
			return d.trace, fmt.Errorf("decode the handshake: %w", err)
		}
	}

	return d.trace, nil
}

// decoder follows both directions of a connection.
type decoder struct {
	secrets        *Secrets
	trace          *Trace
	at             time.Duration
	client, server direction

	tls13        bool
	suite        *suite
	clientRandom []byte
	serverRandom []byte
}

// direction is the state of decoding the bytes that one side sends.
type direction struct {
	fromClient bool
	buf        []byte  // records that are not complete
	messages   []byte  // a handshake message that is not complete
	opener     *opener // nil until this side starts to encrypt
	next       *opener // in TLS 1.2, the opener that ChangeCipherSpec activates
}

// records decodes the complete records in a direction's buffer, and leaves an incomplete one there.
func (d *decoder) records(side *direction) error {
	for len(side.buf) >= recordHeaderBytes {
		size := int(binary.BigEndian.Uint16(side.buf[3:]))
		if size > recordBytesMax {
			return fmt.Errorf("a record of %d bytes; this is not TLS", size)
		}
		if len(side.buf) < recordHeaderBytes+size {
			return nil
		}

		header := side.buf[:recordHeaderBytes]
		body := side.buf[recordHeaderBytes : recordHeaderBytes+size]
		side.buf = side.buf[recordHeaderBytes+size:]
		if err := d.record(side, recordType(header[0]), header, body); err != nil {
			return err
		}
	}
	return nil
}

func (d *decoder) record(side *direction, kind recordType, header, body []byte) (err error) {
	// In TLS 1.3, every encrypted record poses as application data.
	encrypted := side.opener != nil && (!d.tls13 || kind == recordData)
	if encrypted {
		if kind, body, err = side.opener.open(kind, header, body); err != nil {
			return err
		}
	}

	switch kind {
	case recordChangeCipherSpec:
		d.changeCipherSpec(side, body)
	case recordAlert:
		d.alert(side, body, encrypted)
	case recordHandshake:
		return d.handshake(side, body, encrypted)
	case recordData:
	default:
		return fmt.Errorf("a record of type %d; this is not TLS", kind)
	}

	return nil
}

func (d *decoder) changeCipherSpec(side *direction, body []byte) {
	m := Message{Name: "ChangeCipherSpec", Size: len(body),
		Proves: "nothing: TLS 1.3 sends it only so that old middleboxes let the connection pass"}
	if !d.tls13 {
		side.opener = side.next
		m.Proves = "nothing: everything that follows from this side is encrypted"
	}
	d.add(side, m)
}

func (d *decoder) alert(side *direction, body []byte, encrypted bool) {
	if len(body) != 2 {
		return
	}
	alert := tls.AlertError(body[1])
	if body[1] == 0 { // close_notify: the connection ends as it should
		return
	}
	d.add(side, Message{Name: "Alert", Size: len(body), Encrypted: encrypted,
		Fields: []Field{{"alert", alert.Error()}}, Proves: "this side has refused the connection"})
}

// handshake decodes the handshake messages in a record; a message may span several records. Each one begins with a byte
// for its type and three for its length.
func (d *decoder) handshake(side *direction, body []byte, encrypted bool) error {
	side.messages = append(side.messages, body...)
	for len(side.messages) >= 4 {
		size := int(side.messages[1])<<16 | int(side.messages[2])<<8 | int(side.messages[3])
		if size > messageBytesMax {
			return fmt.Errorf("a message of %d bytes", size)
		}
		if len(side.messages) < 4+size {
			return nil
		}

		raw := side.messages[:4+size]
		side.messages = side.messages[4+size:]
		if err := d.message(side, raw, encrypted); err != nil {
			return err
		}
	}

	return nil
}

func (d *decoder) message(side *direction, raw []byte, encrypted bool) error {
	parse, ok := parsers[messageType(raw[0])]
	if !ok {
		return fmt.Errorf("a handshake message of type %d", raw[0])
	}
	m := Message{Name: parse.name, Size: len(raw), Encrypted: encrypted, Proves: parse.proves}
	if !parse.fields(d, &m, raw[4:]) {
		return fmt.Errorf("%s is malformed", parse.name)
	}
	d.add(side, m)
	return d.changeKeys(side, messageType(raw[0]), m.Name)
}

func (d *decoder) add(side *direction, m Message) {
	m.FromClient = side.fromClient
	m.At = d.at
	d.trace.Messages = append(d.trace.Messages, m)
}

// changeKeys switches to the keys that apply after a message of this kind.
func (d *decoder) changeKeys(side *direction, kind messageType, name string) error {
	switch {
	case kind == typeServerHello && name != helloRetryRequest:
		return d.serverKeys()
	case kind == typeFinished && d.tls13:
		label := labelServerTraffic
		if side.fromClient {
			label = labelClientTraffic
		}
		side.opener = d.suite.open13(d.secrets.find(label, d.clientRandom))
	case kind == typeKeyUpdate:
		return errors.New("new keys (KeyUpdate) are not followed")
	}
	return nil
}

// serverKeys sets the keys that both sides use after ServerHello (TLS 1.3), or after ChangeCipherSpec (TLS 1.2).
func (d *decoder) serverKeys() (err error) {
	if d.suite == nil {
		return fmt.Errorf("%s is not known here, so nothing more can be decrypted", d.trace.CipherSuite)
	}
	if !d.tls13 {
		d.client.next, d.server.next, err = d.suite.open12(d.secrets.find(labelMaster, d.clientRandom), d.clientRandom,
			d.serverRandom)
		return err
	}
	d.server.opener = d.suite.open13(d.secrets.find(labelServerHandshake, d.clientRandom))
	d.client.opener = d.suite.open13(d.secrets.find(labelClientHandshake, d.clientRandom))
	return nil
}
