package waxwinggocloud_test

import (
	"errors"
	"sync"
	"testing"

	"gocloud.dev/gcerrors"
	"gocloud.dev/pubsub"

	"github.com/waxwing-mq/waxwing/client"
	waxwinggocloud "github.com/waxwing-mq/waxwing/contrib/gocloud"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

func TestEachSendHasItsOwnOutcome(t *testing.T) {
	topic := waxwinggocloud.OpenTopic(waxwingtest.New(t).Client(t, "shop"), "orders", waxwinggocloud.TopicOptions{})
	bodies := map[gcerrors.ErrorCode][]byte{gcerrors.OK: nil, gcerrors.InvalidArgument: make([]byte, 9<<20)}
	var wg sync.WaitGroup
	for range 20 {
		for want, body := range bodies {
			wg.Go(func() {
				if err := topic.Send(t.Context(), &pubsub.Message{Body: body}); gcerrors.Code(err) != want {
					t.Errorf("got %v, want %v", err, want)
				}
			})
		}
	}

	wg.Wait()
	check(topic.Shutdown(t.Context()))
}

func TestKeyAndShutdown(t *testing.T) {
	ctx, c := t.Context(), waxwingtest.New(t).Client(t, "shop")
	topic := waxwinggocloud.OpenTopic(c, "orders", waxwinggocloud.TopicOptions{KeyName: "customer"})
	check(topic.Send(ctx, &pubsub.Message{Metadata: map[string]string{"customer": "ada"}}))
	check(topic.Shutdown(ctx))
	_, err := c.Groups().Create(ctx, "billing", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest())
	check(err)
	sub := waxwinggocloud.OpenSubscription(c, "billing", waxwinggocloud.SubscriptionOptions{})
	m, err := sub.Receive(ctx)
	check(err)
	var d *client.Delivery
	if !m.As(&d) || string(d.Key) != "ada" || d.Body == nil {
		t.Errorf("got %+v, want a key and no tombstone", d)
	}

	m.Ack()
	check(sub.Shutdown(ctx))
	info, err := c.Groups().Get(ctx, "billing")
	check(err)
	if info.Positions[0].AckFloor != 1 {
		t.Errorf("the ack is not durable: %+v", info)
	}
}

func TestErrorCodes(t *testing.T) {
	topic := waxwinggocloud.NewTopic(nil, "orders", waxwinggocloud.TopicOptions{})
	for err, want := range map[error]gcerrors.ErrorCode{
		&client.DeniedError{}: gcerrors.PermissionDenied,
		client.ErrFull:        gcerrors.ResourceExhausted,
		client.ErrClosed:      gcerrors.FailedPrecondition,
		&client.UnknownOutcomeError{Err: client.ErrClosed}: gcerrors.Unknown,
	} {
		if got := topic.ErrorCode(err); got != want {
			t.Errorf("%v: got %v, want %v", err, got, want)
		}
	}
}

func TestBadURLs(t *testing.T) {
	var mux pubsub.URLMux
	new(waxwinggocloud.URLOpener).Register(&mux)
	for _, u := range []string{"waxwing://", "waxwing:a", "waxwing://host:7420", "waxwing://host/a", "waxwing://a?b=c"} {
		if _, err := mux.OpenTopic(t.Context(), u); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("topic %s: %v", u, err)
		}
		if _, err := mux.OpenSubscription(t.Context(), u); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("subscription %s: %v", u, err)
		}
	}
}
