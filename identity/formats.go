package identity

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
)

// CleanPEM removes what editors and cat leave in PEM files, and what would make package pem skip a block: byte order
// marks, and a missing line break between two blocks.
func CleanPEM(text []byte) []byte {
	text = bytes.ReplaceAll(text, []byte("\xef\xbb\xbf-----BEGIN"), []byte("-----BEGIN"))
	return bytes.ReplaceAll(text, []byte("----------BEGIN"), []byte("-----\n-----BEGIN"))
}

// notPEM returns the error for a file that has no PEM certificate, or no PEM private key if wantKey is set. If the file
// has another known format, the error names the format and the command that converts it.
func notPEM(where string, text []byte, wantKey bool) error {
	what := "certificate"
	label := "CERTIFICATE"
	pkcs12 := "-nokeys"
	if wantKey {
		what = "private key"
		label = "PRIVATE KEY"
		pkcs12 = "-nocerts -nodes"
	}

	// Formats are recognised by their first bytes, by a PEM label, or by the first element of their DER sequence.
	var format, command string
	switch first := firstElement(text); {
	case bytes.HasPrefix(text, []byte("\xff\xfe")), bytes.HasPrefix(text, []byte("\xfe\xff")): // byte order marks
		format = "UTF-16"
		command = "iconv -f UTF-16 -t UTF-8 %s > NEW"
	case bytes.HasPrefix(text, []byte("\xfe\xed\xfe\xed")):
		format = "a Java key store"
		command = "keytool -importkeystore -srckeystore %s -destkeystore P12 && " +
			"openssl pkcs12 -in P12 " + pkcs12 + " -out NEW"
	case bytes.Equal(first.FullBytes, []byte{asn1.TagInteger, 1, 3}): // begins with version 3: RFC 7292, section 4
		format = "PKCS #12"
		command = "openssl pkcs12 -in %s " + pkcs12 + " -out NEW"
	case wantKey && first.Tag == asn1.TagInteger: // PKCS #1, PKCS #8 and SEC 1 all begin with a version number
		format = "DER"
		command = "openssl pkey -inform DER -in %s -out NEW"
	case wantKey: // the remaining formats hold only certificates
	case bytes.Contains(text, []byte("-----BEGIN PKCS7-----")):
		format = "PKCS #7"
		command = "openssl pkcs7 -print_certs -in %s -out NEW"
	case first.Tag == asn1.TagOID: // begins with a content type: RFC 2315, section 7
		format = "PKCS #7"
		command = "openssl pkcs7 -inform DER -print_certs -in %s -out NEW"
	case bytes.Contains(text, []byte("-----BEGIN TRUSTED CERTIFICATE-----")):
		format = "OpenSSL's format with trust settings"
		command = "openssl x509 -in %s -out NEW"
	case isCertificate(text):
		format = "DER"
		command = "openssl x509 -inform DER -in %s -out NEW"
	}

	if format == "" {
		return fmt.Errorf("%s: the file contains no %s; expected PEM (-----BEGIN %s-----)", where, what, label)
	}
	return fmt.Errorf("%s: the file is %s, not PEM; to convert it, run: %s", where, format, fmt.Sprintf(command, where))
}

// firstElement returns the first element of a sequence in DER, or zero.
func firstElement(der []byte) (first asn1.RawValue) {
	var outer asn1.RawValue
	if _, err := asn1.Unmarshal(der, &outer); err == nil && outer.Tag == asn1.TagSequence {
		_, _ = asn1.Unmarshal(outer.Bytes, &first)
	}
	return first
}

func isCertificate(der []byte) bool {
	_, err := x509.ParseCertificate(der)
	return err == nil
}
