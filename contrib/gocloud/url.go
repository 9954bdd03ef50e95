package waxwinggocloud

import (
	"context"
	"fmt"
	"net/url"

	"gocloud.dev/pubsub"

	"github.com/waxwing-mq/waxwing/client"
)

// Scheme is the scheme of the URLs: waxwing://TOPIC for topics, waxwing://GROUP for subscriptions.
const Scheme = "waxwing"

// URLOpener opens topics and subscriptions by URL. Client is required.
type URLOpener struct {
	Client              *client.Client
	TopicOptions        TopicOptions
	SubscriptionOptions SubscriptionOptions
}

// Register makes mux, usually [pubsub.DefaultURLMux], use o for Scheme. Call it once for a mux.
func (o *URLOpener) Register(mux *pubsub.URLMux) {
	mux.RegisterTopic(Scheme, o)
	mux.RegisterSubscription(Scheme, o)
}

// OpenTopicURL opens waxwing://TOPIC.
func (o *URLOpener) OpenTopicURL(_ context.Context, u *url.URL) (*pubsub.Topic, error) {
	if err := checkURL(u); err != nil {
		return nil, err
	}
	return OpenTopic(o.Client, u.Host, o.TopicOptions), nil
}

// OpenSubscriptionURL opens waxwing://GROUP.
func (o *URLOpener) OpenSubscriptionURL(_ context.Context, u *url.URL) (*pubsub.Subscription, error) {
	if err := checkURL(u); err != nil {
		return nil, err
	}
	return OpenSubscription(o.Client, u.Host, o.SubscriptionOptions), nil
}

func checkURL(u *url.URL) error {
	if u.String() != u.Scheme+"://"+u.Hostname() {
		return fmt.Errorf("open %s: %w: write %s://NAME, with only the name of a topic or group", u.Redacted(),
			client.ErrInvalid, u.Scheme)
	}
	return nil
}
