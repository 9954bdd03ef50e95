package identity_test

import (
	"crypto/x509"
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
)

func revokedKeys(certs ...*x509.Certificate) (list identity.Revocations) {
	for _, c := range certs {
		list.Add("", fmt.Sprintf("%x", identity.SPKIHash(c)), "", "")
	}
	return list
}

func revokedSerial(c *x509.Certificate) (list identity.Revocations) {
	list.Add("", "", c.Issuer.String(), identity.SerialText(c.SerialNumber))
	return list
}

func TestATargetStaysRevokedUntilItsLastEntryIsRemoved(t *testing.T) {
	source := sourceBelow(t, authorityOf(t, "root", nil, nil, nil), nil)
	key := [32]byte{1}
	text := fmt.Sprintf("%x", key)

	var list identity.Revocations
	list.Add("", text, "", "")
	list.Add("", text, "", "")
	source.SetRevocations(list)

	for _, want := range []bool{true, false} {
		list = list.Clone()
		list.Remove("", text, "", "")
		if !source.KeyRevoked(key) {
			t.Fatal("changing a clone has changed the list in force")
		}

		source.SetRevocations(list)
		if got := source.KeyRevoked(key); got != want {
			t.Errorf("revoked: got %v, want %v", got, want)
		}
	}
}
