package integration

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// open opens a session with the certificate of a client.
func open(t *testing.T, n *brokertest.Node) *mux.Session {
	state := tls.ConnectionState{}
	for _, der := range n.PKI.Client("a").TLS().Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			t.Fatal(err)
		}
		state.PeerCertificates = append(state.PeerCertificates, cert)
	}

	peer, err := n.Identity.Peer(state)
	if err != nil {
		t.Fatal(err)
	}

	s, err := mux.Open(n.Broker, peer, mux.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(session.Traffic{}) })
	return s
}

func callerOf(s *mux.Session) *session.Caller {
	return (*brokertest.Field[*broker.Session](s, "inner")).Caller()
}

func TestSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true})
		s := open(t, n)
		sendsKeepTheirOrder(t, s)
		slowReaderIsBounded(t, s)
		reservationsShareTheBudget(t, s, open(t, n))
		endDropsQueuedRecords(t, s)
	})
}

const records, recordBytes = 30, 100_000

func sendsKeepTheirOrder(t *testing.T, s *mux.Session) {
	m := &protocol.PlainPublish{Topic: "t", Batches: []protocol.PlainBatch{{Count: 1,
		Records: batch.AppendRecord(nil, &batch.Record{Body: make([]byte, recordBytes)})}}}
	var sent []*mux.Pending
	for range records {
		p, err := s.Send(t.Context(), m)
		if err != nil {
			t.Fatal(err)
		}
		sent = append(sent, p)
	}

	for i, p := range slices.Backward(sent) {
		if a, err := mux.Wait[*protocol.PlainPublished](t.Context(), p); err != nil || a.Offsets[0] != int64(i) {
			t.Fatalf("publish %d: %+v, %v", i, a, err)
		}
	}
}

// subscribe returns a stream whose queue is full.
func subscribe(t *testing.T, s *mux.Session) *mux.Stream {
	st := s.NewStream()
	if _, err := st.Open(t.Context(), &protocol.Subscribe{Sub: st.ID, Patterns: []string{"t"},
		Start: protocol.StartEarliest, CreditBytes: 1 << 30, CreditRecords: 1 << 30}); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	return st
}

func slowReaderIsBounded(t *testing.T, s *mux.Session) {
	stalled := subscribe(t, s)
	st := subscribe(t, s)
	unsent := callerOf(s).Account.Unsent
	if bytes := unsent.Add(0); bytes < 512<<10 || bytes > 2<<20 {
		t.Errorf("%d bytes count against the identity", bytes)
	}

	stalled.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	for next := int64(0); next < records; {
		m, err := st.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		parts := m.(*protocol.Deliver).Parts
		next = parts[len(parts)-1].Next
	}

	st.Close()
	if bytes, open := unsent.Add(0), len(callerOf(s).Streams()); bytes != 0 || open != 0 {
		t.Errorf("%d bytes and %d streams are left", bytes, open)
	}
}

func reservationsShareTheBudget(t *testing.T, s, other *mux.Session) {
	release, err := s.Reserve(t.Context(), callerOf(s).Node.Limits.InFlightBytes)
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	time.AfterFunc(time.Second, release)
	if _, err := other.Reserve(t.Context(), 1); err != nil || time.Since(began) != time.Second {
		t.Errorf("%v after %v", err, time.Since(began))
	}
}

func endDropsQueuedRecords(t *testing.T, s *mux.Session) {
	st := subscribe(t, s)
	defer st.Close()

	waiting, err := s.Send(t.Context(), &protocol.TopicGet{Name: "t", After: 1 << 50})
	if err != nil {
		t.Fatal(err)
	}

	s.End(apierror.New(protocol.CodeRevoked, ""))
	_, next := st.Next(t.Context())
	_, before := mux.Wait[protocol.Message](t.Context(), waiting)
	_, after := s.Send(t.Context(), &protocol.WhoAmI{})
	for want, err := range map[protocol.Outcome]error{protocol.OutcomeNone: next, protocol.OutcomeUnknown: before,
		protocol.OutcomeRejected: after} {
		if fail := apierror.As(err); fail == nil || fail.Code() != protocol.CodeRevoked || fail.Outcome() != want {
			t.Errorf("%#v, want revoked with the outcome %v", fail, want)
		}
	}
}
