package state_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
)

const dayMs = 24 * 3600 * 1000

// certificate is number n of a renewal chain. It expires after a day.
func certificate(renewalChain, n int) certstate.Certificate {
	serial := fmt.Sprintf("77786c31%016x%016x", renewalChain, n)
	return certstate.Certificate{Principal: "orders", Serial: serial, Issuer: "CN=ca", SPKI: serial[8:] + serial[8:],
		ExpiresMs: dayMs}
}

func createToken(n byte) []byte {
	return state.Encode(&certstate.CreateToken{Token: certstate.Token{Hash: [32]byte{n}, Principal: "orders",
		Hosts: []string{"a"}, ExpiresMs: dayMs}})
}

func enrol(token byte, c certstate.Certificate) []byte {
	return state.Encode(&certstate.IssueCertificate{Token: [32]byte{token}, Certificate: c})
}

func renewal(old, next certstate.Certificate) []byte {
	return state.Encode(&certstate.IssueCertificate{Previous: old, Certificate: next})
}

// want applies a command, and continues with a machine that was restored from a checkpoint.
func (l *log) want(status apply.Status, cmd []byte) {
	l.t.Helper()
	if r := l.apply(cmd)[0]; r.Status != status {
		l.t.Fatalf("got %v (%s), want %v", r.Status, r.Text, status)
	}
	m, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil {
		l.t.Fatal(err)
	}
	l.m.Adopt(m)
}

func TestTokens(t *testing.T) {
	l := newLog(t, apply.Limits{Tokens: 4})
	other := certificate(1, 0)
	other.Principal = "admin"
	l.want(apply.StatusOK, createToken(1))
	l.want(apply.StatusDenied, enrol(1, other))
	l.want(apply.StatusInvalid, enrol(1, certstate.Certificate{Principal: "orders", Serial: "1"}))
	l.want(apply.StatusOK, enrol(1, certificate(1, 0)))
	l.want(apply.StatusOK, enrol(1, certificate(1, 0))) // repeats change nothing
	l.want(apply.StatusOK, createToken(1))
	l.want(apply.StatusDenied, enrol(1, certificate(2, 0)))
	l.want(apply.StatusOK, createToken(2))
	l.want(apply.StatusLimit, createToken(3))
	l.want(apply.StatusOK, state.Encode(&certstate.CreateToken{Token: certstate.Token{Hash: [32]byte{9}, Creator: other,
		ExpiresMs: dayMs}}))
	l.at = dayMs
	l.want(apply.StatusDenied, enrol(2, certificate(2, 0)))
	l.want(apply.StatusOK, createToken(3))
}

// TestTokensOfARevokedCreatorMakeRoom: a thief has used up the limit.
func TestTokensOfARevokedCreatorMakeRoom(t *testing.T) {
	l := newLog(t, apply.Limits{Tokens: 1})
	l.want(apply.StatusOK, state.Encode(&certstate.CreateToken{Token: certstate.Token{Creator: certificate(1, 0),
		ExpiresMs: dayMs}}))
	l.want(apply.StatusLimit, createToken(1))
	l.want(apply.StatusOK, state.Encode(&certstate.RevokeSince{
		Entry: certstate.Revocation{Kind: protocol.RevokeIdentity, Value: "orders"}}))
	l.want(apply.StatusOK, createToken(1))
}

func TestRenewalChains(t *testing.T) {
	l := newLog(t, apply.Limits{RenewalChains: 2})
	for n := 1; n < certstate.RenewalChainMax; n++ {
		l.want(apply.StatusOK, renewal(certificate(1, 0), certificate(1, n)))
	}
	l.want(apply.StatusLimit, renewal(certificate(1, 0), certificate(1, 99)))
	l.want(apply.StatusInvalid, renewal(certificate(1, 0), certificate(2, 1)))
	l.want(apply.StatusOK, renewal(certificate(2, 0), certificate(2, 1)))
	l.want(apply.StatusLimit, renewal(certificate(3, 0), certificate(3, 1)))

	l.at = 2 * dayMs // expired certificates make room, but their serial numbers still revoke the renewal chain
	last := certificate(1, 99)
	l.want(apply.StatusOK, renewal(certificate(1, 5), last))
	l.want(apply.StatusOK, state.Encode(&certstate.Revoke{Entry: certstate.Revocation{Kind: protocol.RevokeSerial,
		Value: certificate(1, 0).Serial, Issuer: last.Issuer}}))
	if !l.m.View().Revoked(&last) {
		t.Error("the latest renewal is not revoked")
	}
	l.want(apply.StatusRevoked, renewal(certificate(1, 7), certificate(1, 100)))
	l.want(apply.StatusOK, renewal(certificate(2, 1), certificate(2, 2)))

	l.at = 33 * dayMs
	l.want(apply.StatusOK, state.Encode(&state.RotateSegment{Segment: 1}))
	if left := slices.Collect(l.m.View().RenewalChains("")); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestCertificatesThatCannotBeRenewedMakeRoom(t *testing.T) {
	first := certstate.IssueCertificate{Previous: certificate(1, 0), Certificate: certificate(1, 1)}
	until := func(days int64) []byte {
		return state.Encode(&certstate.IssueLimitedCertificate{IssueCertificate: first, LastDayMs: days * dayMs})
	}
	revoke := state.Encode(&certstate.Revoke{Entry: certstate.Revocation{Kind: protocol.RevokeSPKI,
		Value: first.Certificate.SPKI}})

	for _, c := range []struct {
		name     string
		version  format.ClusterVersion
		commands [][]byte
		atMs     int64
		want     apply.Status
	}{
		{"after its last day", 3, [][]byte{until(1)}, 2 * dayMs, apply.StatusOK},

		{"still valid", 3, [][]byte{until(1), revoke}, dayMs - 1, apply.StatusLimit},
		{"before its last day", 3, [][]byte{until(3)}, 2 * dayMs, apply.StatusLimit},
		{"without a last day", 3, [][]byte{state.Encode(&first)}, 2 * dayMs, apply.StatusLimit},
		{"revoked and expired", 3, [][]byte{state.Encode(&first), revoke}, 2 * dayMs, apply.StatusLimit},
		{"in cluster version 2", 2, [][]byte{state.Encode(&first), revoke}, 2 * dayMs, apply.StatusLimit},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLog(t, apply.Limits{RenewalChains: 1})
			l.want(apply.StatusOK, state.Encode(&state.FinalizeUpgrade{Version: c.version}))
			for _, command := range c.commands {
				l.want(apply.StatusOK, command)
			}

			l.at = c.atMs
			l.want(c.want, renewal(certificate(2, 0), certificate(2, 1)))
		})
	}
}

// A revocation can be taken back, and the expired certificate can then be renewed. Its record must still exist, because
// it says since when the cluster knows the certificate, and who has authorised it.
func TestARevokedCertificateKeepsItsRecordAtTheLimit(t *testing.T) {
	l := newLog(t, apply.Limits{RenewalChains: 1})
	l.want(apply.StatusOK, state.Encode(&state.FinalizeUpgrade{Version: 3}))
	expired := certificate(1, 1)
	l.want(apply.StatusOK, renewal(certificate(1, 0), expired))

	entry := certstate.Revocation{Kind: protocol.RevokeSerial, Value: expired.Serial, Issuer: expired.Issuer}
	l.want(apply.StatusOK, state.Encode(&certstate.Revoke{Entry: entry}))

	l.at = 2 * dayMs
	l.apply(renewal(certificate(2, 0), certificate(2, 1)))
	l.want(apply.StatusOK, state.Encode(&certstate.Revoke{Entry: entry, Remove: true}))

	if _, recorded := l.m.View().Recorded(&expired); !recorded {
		t.Error("the cluster has forgotten the certificate")
	}
	l.want(apply.StatusOK, renewal(expired, certificate(1, 2)))
}

// TestCheckpointEndsAtChunkBoundary restores every state from just before to just after the first chunk is full.
func TestCheckpointEndsAtChunkBoundary(t *testing.T) {
	const itemBytes = 4000
	l := newLog(t, apply.Limits{})
	for n := range checkpoint.ChunkBytes/itemBytes + 2 {
		l.want(apply.StatusOK, state.Encode(&certstate.CreateToken{Token: certstate.Token{
			Hash: [32]byte{byte(n)}, Creator: certstate.Certificate{Issuer: strings.Repeat("x", itemBytes)}}}))
	}
}

// Otherwise a node whose clock was ahead twice could not renew its latest certificate once that has expired.
func TestCertificatesFromAClockThatWasAheadReplaceNone(t *testing.T) {
	expiring := func(n int, days int64) certstate.Certificate {
		c := certificate(1, n)
		c.ExpiresMs = days * dayMs
		return c
	}

	l := newLog(t, apply.Limits{})
	first := expiring(0, 1)
	latest := expiring(3, 2)
	l.want(apply.StatusOK, renewal(first, expiring(1, 30)))
	l.want(apply.StatusOK, renewal(first, expiring(2, 60)))
	l.want(apply.StatusOK, renewal(first, latest))

	next := expiring(4, 3)
	if got := l.m.View().Replacements(&latest, &next); got != 0 {
		t.Errorf("the latest certificate has %d replacements", got)
	}
	if got := l.m.View().Replacements(&first, &next); got != 1 {
		t.Errorf("the first certificate has %d replacements, want 1", got)
	}
}
