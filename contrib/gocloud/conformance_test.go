package waxwinggocloud_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"gocloud.dev/pubsub"
	"gocloud.dev/pubsub/driver"
	"gocloud.dev/pubsub/drivertest"

	"github.com/waxwing-mq/waxwing/client"
	waxwinggocloud "github.com/waxwing-mq/waxwing/contrib/gocloud"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

func TestConformance(t *testing.T) {
	broker := waxwingtest.New(t)
	drivertest.RunConformanceTests(t, func(ctx context.Context, t *testing.T) (drivertest.Harness, error) {
		t.Parallel()
		opts := broker.ClientOptions(rand.Text())
		opts.DisableAutoCreate = true
		c, err := client.Dial(ctx, opts)
		return harness{c, rand.Text()}, err
	}, []drivertest.AsTest{asTest{}})
}

// harness serves one case, which has one topic.
type harness struct {
	client *client.Client
	topic  string
}

func (h harness) CreateTopic(ctx context.Context, _ string) (driver.Topic, func(), error) {
	_, err := h.client.Topics().Create(ctx, h.topic, client.TopicSpec{})
	return waxwinggocloud.NewTopic(h.client, h.topic, waxwinggocloud.TopicOptions{}), func() {}, err
}

func (h harness) MakeNonexistentTopic(context.Context) (driver.Topic, error) {
	return waxwinggocloud.NewTopic(h.client, "missing", waxwinggocloud.TopicOptions{}), nil
}

func (h harness) CreateSubscription(ctx context.Context, _ driver.Topic, _ string) (driver.Subscription, func(),
	error) {
	group := rand.Text()
	spec := client.GroupSpec{Topics: []string{h.topic}, AckWait: time.Hour, Backoff: []time.Duration{0}}
	_, err := h.client.Groups().Create(ctx, group, spec, client.Earliest())
	return waxwinggocloud.NewSubscription(h.client, group, waxwinggocloud.SubscriptionOptions{}), func() {}, err
}

func (h harness) MakeNonexistentSubscription(context.Context) (driver.Subscription, func(), error) {
	return waxwinggocloud.NewSubscription(h.client, "missing", waxwinggocloud.SubscriptionOptions{}), func() {}, nil
}

func (h harness) Close()                            { check(h.client.Close(context.Background())) }
func (harness) MaxBatchSizes() (int, int)           { return 0, 0 }
func (harness) SupportsMultipleSubscriptions() bool { return true }

type asTest struct{}

func (asTest) Name() string                                   { return "waxwing" }
func (asTest) TopicCheck(t *pubsub.Topic) error               { return yields[*client.Client](t.As) }
func (asTest) SubscriptionCheck(s *pubsub.Subscription) error { return yields[*client.Client](s.As) }
func (asTest) MessageCheck(m *pubsub.Message) error           { return yields[*client.Delivery](m.As) }
func (asTest) BeforeSend(as func(any) bool) error             { return yields[*client.Record](as) }
func (asTest) AfterSend(as func(any) bool) error              { return yields[client.Ack](as) }

func (asTest) TopicErrorCheck(t *pubsub.Topic, err error) error {
	return yields[*client.RejectedError](func(target any) bool { return t.ErrorAs(err, target) })
}

func (asTest) SubscriptionErrorCheck(s *pubsub.Subscription, err error) error {
	return yields[*client.RejectedError](func(target any) bool { return s.ErrorAs(err, target) })
}

func yields[T comparable](as func(any) bool) error {
	var got, zero T
	if !as(&got) || got == zero {
		return fmt.Errorf("got no %T", got)
	}
	return nil
}
