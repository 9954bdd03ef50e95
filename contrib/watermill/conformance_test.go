package waxwingwatermill_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"

	"github.com/waxwing-mq/waxwing/client"
	waxwingwatermill "github.com/waxwing-mq/waxwing/contrib/watermill"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

// TestConformance runs Watermill's suite. contrib/README.md explains the skipped cases.
func TestConformance(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "suite")
	inGroup := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		return open(t, c, waxwingwatermill.SubscriberOptions{Group: group, From: client.Earliest(),
			GroupSpec: client.GroupSpec{Backoff: []time.Duration{0}}, NackDelay: time.Millisecond})
	}

	for name, group := range map[string]string{"group": "suite", "no group": ""} {
		t.Run(name, func(t *testing.T) {
			tests.TestPubSub(t, tests.Features{
				ConsumerGroups:                      true,
				Persistent:                          true,
				GuaranteedOrder:                     true,
				GuaranteedOrderWithSingleSubscriber: true,
				NewSubscriberReceivesOldMessages:    group == "",
				ForceShort:                          group == "", // every subscriber gets every message
			}, func(t *testing.T) (message.Publisher, message.Subscriber) { return inGroup(t, group) }, inGroup)
		})
	}
}

func open(t *testing.T, c *client.Client, o waxwingwatermill.SubscriberOptions) (message.Publisher,
	message.Subscriber) {
	sub := waxwingwatermill.NewSubscriber(c, o)
	t.Cleanup(func() { check(sub.Close()) })
	return waxwingwatermill.NewPublisher(c, waxwingwatermill.PublisherOptions{}), sub
}
