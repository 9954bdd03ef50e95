package waxwingcloudevents_test

import (
	"context"
	"errors"
	"testing"

	cloudevents "github.com/cloudevents/sdk-go/v2"
	"github.com/cloudevents/sdk-go/v2/binding"
	cecontext "github.com/cloudevents/sdk-go/v2/context"
	"github.com/cloudevents/sdk-go/v2/test"
	"github.com/stretchr/testify/require"

	"github.com/waxwing-mq/waxwing/client"
	waxwingcloudevents "github.com/waxwing-mq/waxwing/contrib/cloudevents"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

func TestRecord(t *testing.T) {
	e := test.MinEvent()
	e.SetTime(test.Timestamp.Time)
	e.SetDataContentType("text/plain")
	e.SetExtension("partitionkey", 7)
	headers := map[binding.Encoding][]string{
		binding.EncodingStructured: {"content-type"},
		binding.EncodingBinary: {"content-type", "ce_specversion", "ce_id", "ce_source", "ce_type", "ce_time",
			"ce_partitionkey"},
	}
	for mode, ctx := range modes(t) {
		r, err := waxwingcloudevents.NewRecord(ctx, binding.ToMessage(&e))
		require.NoError(t, err)
		require.ElementsMatch(t, headers[mode], r.Headers.Keys())
		require.Equal(t, "7", string(r.Key))
		require.True(t, r.EventTime.Equal(e.Time()))
		require.NotNil(t, r.Body, "a tombstone")

		r.Headers.Add("ce_type", []byte("repeated"))
		r.Headers.Add("ce_TYPE", []byte("upper case"))
		require.Equal(t, e.Type(), test.MustToEvent(t, ctx, waxwingcloudevents.NewMessage(r)).Type())

		_, err = waxwingcloudevents.NewRecord(ctx, binding.ToMessage(new(cloudevents.NewEvent())))
		require.Error(t, err, "an event without id")
	}
}

func TestRecordsThatAreNoEvents(t *testing.T) {
	for _, headers := range []map[string]string{
		{},
		{"ce_specversion": "9"},
		{"ce_specversion": "1.0", "ce_time": "noon"},
		{"ce_specversion": "1.0", "ce_": "x"},
		{"content-type": "application/cloudevents+json"},
		{"content-type": "application/cloudevents-batch+json"},
	} {
		for _, body := range []string{"", "null", "{}", "[", `{"specversion":1}`} {
			r := client.Record{Body: []byte(body)}
			for name, value := range headers {
				r.Headers.Set(name, value)
			}
			_, err := waxwingcloudevents.NewRecord(t.Context(), waxwingcloudevents.NewMessage(r))
			require.Error(t, err, "%v %q", headers, body)
		}
	}
}

func TestResultSettlesTheRecord(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "shop")
	p := open(t, c, "orders")
	require.NoError(t, open(t, c, "other").Send(cecontext.WithTopic(t.Context(), "orders"), test.MinMessage()))
	for i, result := range []error{errors.New("busy"), cloudevents.ResultNACK, cloudevents.ResultACK} {
		m, err := p.Receive(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, i+1, waxwingcloudevents.FromContext(m.(binding.MessageContext).Context()).Attempt)
		require.NoError(t, m.Finish(result))
	}

	require.NoError(t, p.Close(t.Context()))
	info, err := c.Groups().Get(t.Context(), "orders")
	require.NoError(t, err)
	require.EqualValues(t, 1, info.Positions[0].AckFloor)
}

func TestStartReceiverReturns(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "shop")
	deleted, closed := open(t, c, "deleted"), open(t, c, "closed")
	require.NoError(t, c.Groups().Delete(t.Context(), "deleted"))
	require.NoError(t, closed.Close(t.Context()))
	noGroup, err := waxwingcloudevents.Open(t.Context(), c, waxwingcloudevents.Options{})
	require.NoError(t, err)
	for p, want := range map[any]error{deleted: client.ErrNotFound, closed: nil, noGroup: client.ErrInvalid} {
		events, err := cloudevents.NewClient(p)
		require.NoError(t, err)
		require.ErrorIs(t, events.StartReceiver(t.Context(), func(context.Context) {}), want)
	}
}
