package identity_test

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

func TestRefusalGivesThePeriodOfACAThatHasNotBegun(t *testing.T) {
	start := time.Now().Add(48 * time.Hour).UTC()
	root := authorityOf(t, "root", nil, nil, nil)
	issuing := authorityOf(t, "issuing", root, nil, func(c *x509.Certificate) {
		c.NotBefore = start
		c.NotAfter = start.Add(time.Hour)
	})

	source := opened(t, filesBelow(t, root, nil))
	client := issuing.leaf(identitytest.Odd{}, issuing)
	_, err := source.Renewable([]*x509.Certificate{client.Leaf, issuing.cert})

	want := "valid from " + start.Format(time.RFC3339)
	if !identity.IsUntimely(err) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a refusal with %q", err, want)
	}
}
