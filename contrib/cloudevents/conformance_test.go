package waxwingcloudevents_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/cloudevents/sdk-go/v2/binding"
	"github.com/cloudevents/sdk-go/v2/binding/spec"
	bindingtest "github.com/cloudevents/sdk-go/v2/binding/test"
	"github.com/cloudevents/sdk-go/v2/binding/transformer"
	clienttest "github.com/cloudevents/sdk-go/v2/client/test"
	"github.com/cloudevents/sdk-go/v2/event"
	protocoltest "github.com/cloudevents/sdk-go/v2/protocol/test"
	"github.com/cloudevents/sdk-go/v2/test"
	"github.com/stretchr/testify/require"

	"github.com/waxwing-mq/waxwing/client"
	waxwingcloudevents "github.com/waxwing-mq/waxwing/contrib/cloudevents"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

// open creates a topic and a group of one name.
func open(t *testing.T, c *client.Client, name string) *waxwingcloudevents.Protocol {
	t.Helper()
	_, err := c.Topics().Create(t.Context(), name, client.TopicSpec{})
	require.NoError(t, err)
	group := client.GroupSpec{Topics: []string{name}, AckWait: time.Hour, Backoff: []time.Duration{0}}
	_, err = c.Groups().Create(t.Context(), name, group, client.Earliest())
	require.NoError(t, err)
	p, err := waxwingcloudevents.Open(t.Context(), c, waxwingcloudevents.Options{Topic: name, Group: name})
	require.NoError(t, err)
	t.Cleanup(func() { check(p.Close(context.Background())) })
	return p
}

func modes(t *testing.T) map[binding.Encoding]context.Context {
	return map[binding.Encoding]context.Context{
		binding.EncodingBinary:     binding.WithForceBinary(t.Context()),
		binding.EncodingStructured: binding.WithForceStructured(t.Context()),
	}
}

// TestConformance sends every test event of the SDK, in every version, from every encoding to every mode. All cases
// run at once, because the SDK sleeps for seconds in each.
func TestConformance(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "suite")
	var wg sync.WaitGroup
	defer wg.Wait()

	run := func(name string, f func(*testing.T)) { wg.Go(func() { t.Run(name, f) }) }
	for i, e := range test.Events() {
		e = test.ConvertEventExtensionsToString(t, e) // headers have no types
		run(fmt.Sprintf("event %d/client", i), func(t *testing.T) {
			clienttest.SendReceive(t, func() any { return open(t, c, rand.Text()) }, e.Clone(),
				func(got event.Event) { test.AssertEventEquals(t, e, got) })
		})

		for mode, ctx := range modes(t) {
			for _, in := range []binding.Message{binding.ToMessage(new(e.Clone())),
				bindingtest.MustCreateMockBinaryMessage(e), bindingtest.MustCreateMockStructuredMessage(t, e)} {
				run(fmt.Sprintf("event %d/%v to %v", i, in.ReadEncoding(), mode), func(t *testing.T) {
					p := open(t, c, rand.Text())
					protocoltest.SendReceive(t, ctx, in, p, p, func(got binding.Message) {
						require.Equal(t, mode, got.ReadEncoding())
						test.AssertEventEquals(t, e, test.MustToEvent(t, ctx, got))
					})
				})
			}
		}
	}
}

func TestTransformers(t *testing.T) {
	in := test.ConvertEventExtensionsToString(t, test.FullEvent())
	want := in.Clone()
	want.SetSubject("")
	want.SetExtension("added", "yes")
	changes := []binding.Transformer{transformer.DeleteAttribute(spec.Subject),
		transformer.AddExtension("added", "yes"), transformer.AddAttribute(spec.ID, "there is one already")}

	for mode, ctx := range modes(t) {
		r, err := waxwingcloudevents.NewRecord(ctx, binding.ToMessage(&in))
		require.NoError(t, err)
		changed, err := waxwingcloudevents.NewRecord(ctx, waxwingcloudevents.NewMessage(r), changes...)
		require.NoError(t, err)
		bindingtest.RunTransformerTests(t, ctx, []bindingtest.TransformerTestArgs{
			{Name: "read " + mode.String(), InputMessage: waxwingcloudevents.NewMessage(r), WantEvent: want,
				Transformers: changes},
			{Name: "write " + mode.String(), InputMessage: waxwingcloudevents.NewMessage(changed), WantEvent: want},
		})
	}
}
