package identity_test

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/tlsmetrics"
)

// TestExpiryMetrics: the metrics have the end of the node's certificate, and follow the revocation list.
func TestExpiryMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root, registry := authorityOf(t, "root", nil, nil, nil), prometheus.NewRegistry()
		o := filesBelow(t, root, root.list(time.Second))
		o.Metrics = tlsmetrics.New(registry)
		source := opened(t, o)
		rewrite(t, o.CRLFile, root.list(time.Minute))
		if err := source.Reload(); err != nil {
			t.Fatal(err)
		}

		for name, want := range map[string]time.Time{"waxwing_tls_crl_expiry_seconds": time.Now().Add(time.Minute),
			"waxwing_tls_certificate_expiry_seconds": source.Status().NotAfter} {
			if got := gauge(t, registry, name); got != float64(want.Unix()) {
				t.Errorf("%s is %v, want %d", name, got, want.Unix())
			}
		}
	})
}

// TestExpiryLog: a node logs one line each 30, 7 and 1 days before its certificate expires.
func TestExpiryLog(t *testing.T) {
	const day = 24 * time.Hour
	pki := identitytest.New(t)
	f := pki.Save("n1", pki.Must(ca.Request{Name: "n1", Role: identity.RoleBroker, DNS: []string{"n1"}, TTL: 200 * day}))
	var log bytes.Buffer
	source := opened(t, identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: f.Cert, KeyFile: f.Key,
		CAFile: f.CA, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	var warned []time.Duration

	for left := 100 * day; left > 0; left -= time.Hour {
		log.Reset()
		source.WarnExpiry(source.Status().NotAfter.Add(-left))
		if strings.Contains(log.String(), f.Cert) {
			warned = append(warned, left)
		}
	}

	if !slices.Equal(warned, []time.Duration{30 * day, 7 * day, day}) {
		t.Errorf("warnings %v ahead", warned)
	}
}
