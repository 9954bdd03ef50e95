package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Every management call sends one request and returns its answer as Go types.
func TestManagementCalls(t *testing.T) {
	at := time.UnixMilli(1_700_000_000_123)
	info := client.TopicInfo{Name: "orders", Incarnation: 3, Created: at, CreatedBy: "spiffe://test/client/a",
		TopicSpec: client.TopicSpec{Partitions: 1, MaxAge: time.Second},
		Offsets:   []client.PartitionInfo{{ID: 9, Low: 1, Next: 5}}}
	storage := admin.StorageInfo{Node: "n1", Free: 3, Scrub: admin.ScrubInfo{Segment: "1-1", Asked: at},
		Segments: []admin.SegmentInfo{{Name: "1-1", State: admin.SegmentDamaged, Checked: at,
			Files: []admin.SegmentFile{{Name: "x", Size: 1, CRC: "02"}}}}}
	revoked := protocol.Revocation{Serial: "0a", Issuer: "CN=x", Reason: "lost",
		By: "me", At: at}

	for name, tt := range map[string]struct {
		call   func(ctx context.Context, c *client.Client) (any, error)
		sent   protocol.Message
		answer protocol.Message
		want   any
	}{
		"topic create": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return c.Topics().Create(ctx, "orders",
					client.TopicSpec{Partitions: 2, MaxAge: time.Second, MaxBytes: 3, MaxRecords: 4})
			},
			&protocol.TopicCreate{Name: "orders",
				Spec: protocol.TopicSpec{Partitions: 2, MaxAge: time.Second, MaxBytes: 3, MaxRecords: 4}},
			&protocol.Topic{Info: info}, info,
		},
		"topic get": {
			func(ctx context.Context, c *client.Client) (any, error) { return c.Topics().Get(ctx, "orders") },
			&protocol.TopicGet{Name: "orders", After: protocol.AfterLinearizable}, &protocol.Topic{Info: info},
			info,
		},
		"topic alter": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return c.Topics().Alter(ctx, "orders", client.TopicSpec{MaxAge: time.Minute}, "max_bytes")
			},
			&protocol.TopicAlter{Name: "orders",
				Spec: protocol.TopicSpec{MaxAge: time.Minute}, Reset: []string{"max_bytes"}},
			&protocol.Topic{Info: info}, info,
		},
		"topic delete": {
			func(ctx context.Context, c *client.Client) (any, error) { return nil, c.Topics().Delete(ctx, "orders") },
			&protocol.TopicDelete{Name: "orders"}, &protocol.OK{}, nil,
		},
		"policy get": {
			func(ctx context.Context, c *client.Client) (any, error) { return admin.New(c).Policy().Get(ctx) },
			&protocol.PolicyGet{After: protocol.AfterLinearizable},
			&protocol.Policy{Version: 4, ChangedBy: "me", Changed: at, Document: "roles:"},
			admin.PolicyDocument{Version: 4, ChangedBy: "me", Changed: at, Document: "roles:"},
		},
		"policy apply": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return admin.New(c).Policy().Apply(ctx, admin.PolicyChange{Document: []byte("x"), Expect: 4, Force: true})
			},
			&protocol.PolicyApply{Expect: 4, Force: true, Document: []byte("x")},
			&protocol.Policy{Version: 5, Document: "x"},
			admin.PolicyDocument{Version: 5, Document: "x"},
		},
		"policy explain": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return admin.New(c).Policy().Explain(ctx, "dns:x", "publish", "orders")
			},
			&protocol.PolicyExplain{Identity: "dns:x", Action: "publish", Resource: "orders"},
			&protocol.Decision{Allow: true, Rule: "r", Line: 3, Version: 4, Reason: "because"},
			admin.Decision{Allow: true, Rule: "r", Line: 3, Version: 4, Reason: "because"},
		},
		"revoke a serial": {
			func(ctx context.Context, c *client.Client) (any, error) {
				_, err := admin.New(c).Revocations().Add(ctx, admin.Revocation{Serial: "0a", Issuer: "CN=x", Reason: "lost"},
					admin.RevokeOptions{Force: true})
				return nil, err
			},
			&protocol.Revoke{Force: true,
				Entry: protocol.Revocation{Serial: "0a", Issuer: "CN=x", Reason: "lost"}},
			&protocol.Revoked{}, nil,
		},
		"revoke an identity no longer": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return nil, admin.New(c).Revocations().Remove(ctx, admin.Revocation{Identity: "dns:x"})
			},
			&protocol.Revoke{Remove: true, Entry: protocol.Revocation{Identity: "dns:x"}},
			&protocol.Revoked{}, nil,
		},
		"storage status": {
			func(ctx context.Context, c *client.Client) (any, error) { return admin.New(c).Storage().Status(ctx) },
			&protocol.StorageStatus{},
			&protocol.Storage{Info: storage}, storage,
		},
		"storage extents": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return client.Collect(admin.New(c).Storage().Extents(ctx, "1-1"))
			},
			&protocol.StorageExtents{Segment: "1-1"},
			&protocol.Extents{Extents: []protocol.ExtentInfo{{Partition: 1, Base: 2, Next: 3, Bytes: 4,
				First: at, Last: at}}},
			[]admin.SegmentExtent{{Partition: 1, Base: 2, Next: 3, Bytes: 4, First: at, Last: at}},
		},
		"storage verify": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return admin.New(c).Storage().Verify(ctx, "1-1", admin.VerifyOptions{BytesPerSecond: 7})
			},
			&protocol.StorageVerify{Segment: "1-1", BytesPerSecond: 7},
			&protocol.StorageVerified{Segment: protocol.SegmentInfo{Name: "1-1", State: protocol.SegmentSealed}},
			admin.SegmentInfo{Name: "1-1", State: admin.SegmentSealed},
		},
		"storage scrub": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return admin.New(c).Storage().StartScrub(ctx)
			},
			&protocol.StorageScrub{Start: true}, &protocol.StorageScrubbed{Scrub: protocol.ScrubInfo{Due: 3}},
			admin.ScrubInfo{Due: 3},
		},
		"list revocations": {
			func(ctx context.Context, c *client.Client) (any, error) {
				return client.Collect(admin.New(c).Revocations().List(ctx))
			},
			&protocol.RevokeList{After: protocol.AfterLinearizable},
			&protocol.Revocations{Entries: []protocol.Revocation{revoked}},
			[]admin.Revocation{{Serial: "0a", Issuer: "CN=x", Reason: "lost", By: "me", At: at}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t)
				c := w.dial()
				var sent protocol.Message
				w.broker.onFrame = func(fc *fakeConn, id uint64, m protocol.Message) bool {
					sent = m
					fc.send(id, tt.answer)
					return true
				}

				got, err := tt.call(t.Context(), c)
				if err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(tt.sent, sent, cmpopts.EquateEmpty()); diff != "" {
					t.Errorf("request (-want +got):\n%s", diff)
				}
				if diff := cmp.Diff(tt.want, got, cmpopts.EquateEmpty()); diff != "" {
					t.Errorf("answer (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// A list comes in pages, each starting after the last name.
func TestTopicListPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		c := w.dial()
		var from []string
		w.broker.onFrame = func(fc *fakeConn, id uint64, m protocol.Message) bool {
			l := m.(*protocol.TopicList)
			from = append(from, l.From)
			page := &protocol.Topics{More: len(from) < 3}
			for i := range 2 {
				page.Topics = append(page.Topics, protocol.TopicInfo{Name: fmt.Sprintf("t%d%d", len(from), i)})
			}
			fc.send(id, page)
			return true
		}

		var names []string
		for info, err := range c.Topics().List(t.Context(), ">") {
			if err != nil {
				t.Fatal(err)
			}
			names = append(names, info.Name)
		}

		if diff := cmp.Diff([]string{"t10", "t11", "t20", "t21", "t30", "t31"}, names); diff != "" {
			t.Error(diff)
		}
		if diff := cmp.Diff([]string{"", "t11", "t21"}, from); diff != "" {
			t.Error(diff)
		}
	})
}

// Segments and extents come in pages, each starting after the last.
func TestStoragePages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		c := w.dial()
		w.broker.onFrame = func(fc *fakeConn, id uint64, m protocol.Message) bool {
			switch m := m.(type) {
			case *protocol.StorageStatus:
				fc.send(id, &protocol.Storage{More: m.After < 4,
					Info: protocol.StorageInfo{Segments: []protocol.SegmentInfo{{First: m.After + 1, Last: m.After + 2}}}})
			case *protocol.StorageExtents:
				fc.send(id, &protocol.Extents{Extents: []protocol.ExtentInfo{{Partition: m.From + 10}},
					More: m.From < 20})
			}
			return true
		}

		info, err := admin.New(c).Storage().Status(t.Context())
		if err != nil || len(info.Segments) != 3 || info.Segments[2].First != 5 {
			t.Errorf("%+v, %v", info, err)
		}

		extents, err := client.Collect(admin.New(c).Storage().Extents(t.Context(), "x"))
		if err != nil || len(extents) != 3 || extents[2].Partition != 32 {
			t.Errorf("%+v, %v", extents, err)
		}
	})
}

// The revocation list comes in pages, each starting after the last.
func TestRevocationPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		c := w.dial()
		var skips []uint32
		w.broker.onFrame = func(fc *fakeConn, id uint64, m protocol.Message) bool {
			skips = append(skips, m.(*protocol.RevokeList).Skip)
			entry := protocol.Revocation{Identity: "dns:x"}
			fc.send(id, &protocol.Revocations{Entries: []protocol.Revocation{entry, entry}, More: len(skips) < 3})
			return true
		}

		list, err := client.Collect(admin.New(c).Revocations().List(t.Context()))
		if err != nil || len(list) != 6 {
			t.Errorf("%d entries, %v", len(list), err)
		}
		if diff := cmp.Diff([]uint32{0, 2, 4}, skips); diff != "" {
			t.Error(diff)
		}
	})
}

// A client sees its own changes: reads ask for the index of its last change.
func TestReadYourWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		c := w.dial()
		var after uint64
		w.broker.onFrame = func(fc *fakeConn, id uint64, m protocol.Message) bool {
			switch m := m.(type) {
			case *protocol.TopicDelete:
				fc.send(id, &protocol.OK{Applied: 77})
			case *protocol.TopicGet:
				after = m.After
				fc.reject(id, protocol.CodeNotFound, protocol.OutcomeNone)
			}
			return true
		}

		if err := c.Topics().Delete(t.Context(), "orders"); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Topics().Local().Get(t.Context(), "orders"); !errors.Is(err, client.ErrNotFound) || after != 77 {
			t.Errorf("after %d, %v", after, err)
		}
	})
}

// U-03: a broker that chooses a version this client does not speak is refused with a clear message.
func TestUnknownProtocolVersionIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		var offered []uint64
		w.broker.onFrame = func(fc *fakeConn, id uint64, m protocol.Message) bool {
			offered = m.(*protocol.Hello).Versions
			fc.send(id, &protocol.Welcome{Version: 2, Limits: protocol.DefaultLimits()})
			return true
		}

		_, err := client.Dial(t.Context(), w.options)
		if e, ok := errors.AsType[*client.RefusedError](err); !ok || e.Code != protocol.CodeUnsupported {
			t.Errorf("got %v", err)
		}
		if diff := cmp.Diff([]uint64{protocol.Version}, offered); diff != "" {
			t.Error(diff)
		}
	})
}
