package identity

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"
)

// TLSError explains a TLS error: what is wrong, with which certificate, and what to do.
type TLSError struct {
	What     string
	Which    string // the certificate that the error is about, if it is the server's
	Expected string
	Got      string
	Next     string // what to do
	Err      error
}

func (e *TLSError) Error() string {
	text := e.What
	if e.Which != "" {
		text += " (" + e.Which + ")"
	}
	if e.Expected != "" || e.Got != "" {
		text += fmt.Sprintf(": expected %s, got %s", cmp.Or(e.Expected, "nothing"), cmp.Or(e.Got, "nothing"))
	}
	if e.Next != "" {
		text += "; " + e.Next
	}
	return text
}

func (e *TLSError) Unwrap() error { return e.Err }

// Explain translates an error of a client's connection or handshake. It returns nil if the error has nothing to do with
// TLS.
func Explain(err error) *TLSError {
	var (
		refused   *RefusedError
		authority x509.UnknownAuthorityError
		host      x509.HostnameError
		invalid   x509.CertificateInvalidError
		record    tls.RecordHeaderError
		alert     tls.AlertError
	)

	// A RefusedError may wrap an error of x509, which gives a more precise explanation and so is matched first.
	switch {
	case err == nil:
		return nil
	case errors.As(err, &host):
		return &TLSError{What: "the server's certificate is for another host", Which: subject(host.Certificate),
			Expected: host.Host, Got: strings.Join(ServerNames(host.Certificate), ", "),
			Next: "connect by a name in the certificate, or set the server name", Err: err}
	case errors.As(err, &authority):
		return &TLSError{What: "the server's certificate was issued by a CA that is not yours",
			Which: subject(authority.Cert),
			Next:  "check the CA file: it must contain the root certificate of the broker's CA", Err: err}
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return &TLSError{What: "the server's certificate is not valid now", Which: subject(invalid.Cert),
			Expected: "a time in its validity", Got: time.Now().UTC().Format(time.RFC3339),
			Next: "renew the broker's certificate, or check this machine's clock", Err: err}
	case errors.As(err, &refused) && refused.Reason == ReasonALPN:
		return &TLSError{What: refused.Detail, Next: portsHint, Err: err}
	case errors.As(err, &refused):
		return &TLSError{What: "the server's certificate was refused: " + refused.Detail, Which: refused.Identity,
			Next: "check the address, the CA file and the trust domain", Err: err}
	case errors.As(err, &record):
		return &TLSError{What: "the server does not speak TLS on this port",
			Got: fmt.Sprintf("bytes %x", record.RecordHeader), Expected: "a TLS record", Next: "check host and port",
			Err: err}
	case errors.As(err, &alert):
		return explainRemote(alert.Error(), err)
	}

	// Go exports no type for most alerts from the other end, so they are recognised by their text.
	return explainText(err)
}

// explainText recognises TLS errors by their text. Except with QUIC, Go exports no type for alerts from the other end.
func explainText(err error) *TLSError {
	text := err.Error()
	if _, after, ok := strings.Cut(text, "remote error: tls: "); ok {
		return explainRemote(after, err)
	}
	if strings.Contains(text, "tls: ") || strings.Contains(text, "x509: ") {
		return &TLSError{What: text, Next: "run `waxwing cert inspect` on the certificates of both ends", Err: err}
	}
	return nil
}

// IsNoProtocol reports whether a server ended a handshake because it speaks none of the offered ALPN protocols.
func IsNoProtocol(err error) bool {
	return err != nil && strings.Contains(err.Error(), "remote error: tls: no application protocol")
}

const portsHint = "clients use 7420, while 7422 is for HTTPS and 9093 for Kafka"

// remoteAlerts explains a broker's alerts, by Go's text for them.
var remoteAlerts = []struct{ text, what, next string }{
	{"expired certificate", "the broker refused your certificate, because it has expired or is not valid yet",
		"renew it: waxwing cert renew"},
	{"unknown certificate authority", "the broker does not trust the CA that issued your certificate",
		"use a certificate of the broker's CA"},
	{"certificate required", "the broker requires a client certificate, but got none", "set certificate and key"},
	{"bad certificate", "the broker refused your certificate",
		"run `waxwing cert inspect --identity` on it; the broker's log has the reason"},
	{"unsupported certificate", "the broker does not support this type of certificate",
		"run `waxwing cert inspect --identity` on it"},
	{"revoked certificate", "your certificate is revoked", "get a new certificate"},
	{"no application protocol", "the server does not speak Waxwing's protocol on this port",
		"check the port: " + portsHint},
	{"protocol version not supported", "the server does not speak TLS 1.3", "check host and port"},
	{"handshake failure", "client and broker have no algorithm in common", "check the certificate's key type"},
}

func explainRemote(text string, err error) *TLSError {
	for _, a := range remoteAlerts {
		if strings.HasPrefix(text, a.text) {
			return &TLSError{What: a.what, Next: a.next, Err: err}
		}
	}
	return &TLSError{What: "the broker ended the handshake: " + text, Next: "the broker's log has the reason", Err: err}
}

func subject(c *x509.Certificate) string {
	if c == nil {
		return ""
	}
	if uris, err := identityURIs(c); err == nil && len(uris) == 1 {
		return uris[0]
	}
	return c.Subject.String()
}
