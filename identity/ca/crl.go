package ca

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// crlLife is the time until the next update of a revocation list. Brokers continue to use an expired list, because
// forgetting revocations would be worse.
const crlLife = 30 * 24 * time.Hour

// Revoke adds serial numbers to the folder's revocation list and writes it. Without new numbers it only renews the
// list.
func (a *Authority) Revoke(numbers ...*big.Int) error {
	if a.dir == "" {
		return errors.New("revoke: this CA is only in memory; use RevocationList")
	}

	entries, lastNumber, err := a.readCRL()
	if err != nil {
		return fmt.Errorf("revoke: %w", err)
	}

	for _, number := range numbers {
		if find(entries, number) == nil {
			entries = append(entries, x509.RevocationListEntry{SerialNumber: number, RevocationTime: time.Now()})
		}
	}

	text, err := a.revocationList(entries, lastNumber+1)
	if err != nil {
		return fmt.Errorf("revoke: %w", err)
	}

	// Keep the lists of former CAs after the new one: a list applies only to certificates of the CA that signed it.
	// readCRL has already reported any error of reading the file.
	old, _ := safefile.ReadFile(a.path(CRLFile))
	for block, rest := pem.Decode(old); block != nil; block, rest = pem.Decode(rest) {
		if list, err := x509.ParseRevocationList(block.Bytes); err == nil && a.signedByFormer(list) {
			text = append(text, pem.EncodeToMemory(block)...)
		}
	}
	return WriteFile(filepath.Join(a.dir, CRLFile), text, 0o644)
}

// signedByFormer reports whether a former issuing CA has signed a list.
func (a *Authority) signedByFormer(list *x509.RevocationList) bool {
	return slices.ContainsFunc(a.former, func(f Former) bool { return list.CheckSignatureFrom(f.Certificate) == nil })
}

// find returns the entry that revokes a serial number, nil if there is none.
func find(entries []x509.RevocationListEntry, number *big.Int) *x509.RevocationListEntry {
	for i := range entries {
		if renewalchain.ID(identity.SerialText(entries[i].SerialNumber)) == renewalchain.ID(identity.SerialText(number)) {
			return &entries[i]
		}
	}
	return nil
}

// ErrRevoked means that a revoked certificate cannot be renewed.
var ErrRevoked = errors.New("it is revoked")

// checkRevoked looks for a certificate in the folder's list.
func (a *Authority) checkRevoked(c *x509.Certificate) error {
	if a.dir == "" {
		return nil
	}

	entries, _, err := a.readCRL()
	if err != nil {
		return err
	}
	if e := find(entries, c.SerialNumber); e != nil {
		return fmt.Errorf("%w: serial %s is on the list %s since %s; get a new certificate with 'waxwing cert issue'",
			ErrRevoked, identity.SerialText(c.SerialNumber), filepath.Join(a.dir, CRLFile),
			e.RevocationTime.UTC().Format(time.RFC3339))
	}
	return nil
}

// readCRL returns the entries and the sequence number of the first list in crl.pem, which is the newest. Without the
// file there are no entries.
func (a *Authority) readCRL() ([]x509.RevocationListEntry, int64, error) {
	text, err := safefile.ReadFile(filepath.Join(a.dir, CRLFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, err
	}

	block, _ := pem.Decode(text)
	if block == nil {
		return nil, 0, fmt.Errorf("%s: the file is not PEM; restore it from the latest copy of the CA directory", CRLFile)
	}

	list, err := x509.ParseRevocationList(block.Bytes)
	if err != nil {
		return nil, 0, fmt.Errorf("%s: %w; restore it from the latest copy of the CA directory", CRLFile, err)
	}

	if a.issuing == nil {
		return nil, 0, fmt.Errorf("%s cannot be checked without the certificate of its CA: copy that to %s from a node's "+
			"certificate file, where it follows the node's own", CRLFile, a.path(CertFile))
	}

	// During a rotation, the newest list is still that of the former CA.
	if err := list.CheckSignatureFrom(a.issuing); err != nil && !a.signedByFormer(list) {
		return nil, 0, fmt.Errorf("%s: %w; restore it from the latest copy of the CA directory", CRLFile, err)
	}
	return list.RevokedCertificateEntries, list.Number.Int64(), nil
}

// RevocationList makes a list of serial numbers, PEM.
func (a *Authority) RevocationList(numbers ...*big.Int) ([]byte, error) {
	var entries []x509.RevocationListEntry
	for _, n := range numbers {
		entries = append(entries, x509.RevocationListEntry{SerialNumber: n, RevocationTime: time.Now()})
	}
	return a.revocationList(entries, 1)
}

func (a *Authority) revocationList(entries []x509.RevocationListEntry, number int64) ([]byte, error) {
	now := time.Now()
	template := &x509.RevocationList{Number: big.NewInt(number), ThisUpdate: now, NextUpdate: now.Add(crlLife),
		RevokedCertificateEntries: entries}
	der, err := x509.CreateRevocationList(rand.Reader, template, a.issuing, a.key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}), nil
}
