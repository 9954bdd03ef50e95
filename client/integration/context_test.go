package integration

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"net"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/client/topicimport"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// derivesContext takes a context, but does not wait and returns no error.
const derivesContext = "Delivery.KeepAliveContext"

// opened holds one of everything that a call can open. The context of those calls has ended.
type opened struct {
	client   *client.Client
	sub      *client.Subscription
	other    *client.Subscription // for Messages: only one goroutine may read a subscription
	table    *client.Table
	consumer *client.Consumer
	delivery *client.Delivery
}

// openAll also checks that everything works after the end of the context.
func openAll(t *testing.T, s *testCluster) (o opened) {
	o.client = s.createClusterGroup(0, client.GroupSpec{})
	ctx, cancel := context.WithCancel(t.Context())
	var errs [5]error
	o.sub, errs[0] = o.client.Subscribe(ctx, client.SubscribeOptions{Topics: []string{"orders"}})
	o.table, errs[1] = o.client.OpenTable(ctx, "orders", client.TableOptions{})
	o.consumer, errs[2] = o.client.OpenConsumer(ctx, "billing", client.ConsumeOptions{})
	_, errs[3] = o.client.Respond(ctx, "echo", client.RespondOptions{},
		func(ctx context.Context, c *client.Call) (client.Record, error) { return c.Record, ctx.Err() })
	o.other, errs[4] = o.client.Subscribe(ctx, client.SubscribeOptions{Topics: []string{"none.*"}})
	future := o.client.PublishAsync(ctx, "orders", client.Record{})
	cancel()
	check(t, errors.Join(errs[:]...))
	time.Sleep(time.Second)
	if errOf(o.sub.Next(ctx)) == nil || errOf(o.consumer.Next(ctx)) == nil {
		t.Fatal("Next took a buffered record after its context had ended")
	}

	check(t, errors.Join(errOf(future.Wait(t.Context())), errOf(o.sub.Next(t.Context())), o.table.Sync(t.Context()),
		errOf(o.client.Request(t.Context(), "echo", client.Record{}))))
	list, err := o.consumer.Fetch(t.Context(), 1, time.Minute) // the record may just have been recalled
	if len(list) != 1 {
		t.Fatal(list, err)
	}

	o.delivery = list[0]
	return o
}

// contextCalls returns all methods with a context, by their names. The broker must not answer any more.
func (o opened) contextCalls(t *testing.T) map[string]reflect.Value {
	c, calls := o.client, map[string]reflect.Value{}
	o.delivery.Ack() // Consumer.Flush waits for this, and the set for its record
	set := c.NewPublishSet()
	set.Add(t.Context(), "orders", client.Record{})
	future := c.PublishAsync(t.Context(), "orders", client.Record{})
	a := admin.New(c)
	for _, owner := range []any{c, c.Topics(), c.Groups(), a, a.Policy(), a.Revocations(), a.Certificates(), a.Cluster(),
		a.Storage(), o.sub, o.table, o.consumer, o.delivery, future, set} {
		for m, f := range reflect.ValueOf(owner).Methods() {
			if f.Type().NumIn() > 0 && f.Type().In(0) == reflect.TypeFor[context.Context]() {
				calls[reflect.TypeOf(owner).Elem().Name()+"."+m.Name] = f
			}
		}
	}

	delete(calls, derivesContext)
	calls["PublishSet.Add"] = reflect.ValueOf(func(ctx context.Context) error { // Only Wait has its error.
		own := c.NewPublishSet()
		own.Add(ctx, "orders", client.Record{})
		return own.Wait(ctx)
	})
	calls["Client.PreparePublish"] = reflect.ValueOf(func(ctx context.Context) error {
		return c.PreparePublish(ctx, "unknown") // It need not wait for a topic that the client knows.
	})
	calls["topicimport.Records"] = reflect.ValueOf(func(ctx context.Context) error {
		frames := func(yield func(*protocol.ImportAppend, error) bool) {
			yield(&protocol.ImportAppend{Name: "orders"}, nil)
		}
		return topicimport.Records(ctx, c, frames, nil)
	})
	calls["Subscription.Messages"] = reflect.ValueOf(o.other.Messages)
	return calls
}

// callWith calls f with valid arguments. It returns the error of the call, of its future, or of its iterator.
func callWith(ctx context.Context, f reflect.Value) error {
	samples := []any{ctx, "orders", time.Hour, io.Discard, client.SubscribeOptions{Topics: []string{"orders"}},
		client.AtomicRecord{Topic: "orders"}, &client.DeadRecord{}, &client.ResetPlan{},
		client.TopicSpec{MaxBytes: 1 << 20}}

	var args []reflect.Value
	for in := range f.Type().Ins() {
		if in.Kind() == reflect.Slice { // variadic
			in = in.Elem()
		}
		arg := reflect.Zero(in)
		if i := slices.IndexFunc(samples, func(v any) bool { return reflect.TypeOf(v).AssignableTo(in) }); i >= 0 {
			arg = reflect.ValueOf(samples[i])
		}
		args = append(args, arg)
	}

	results := f.Call(args)
	last := results[len(results)-1]
	if future, ok := reflect.TypeAssert[*client.Future](last); ok {
		return errOf(future.Wait(ctx))
	}

	if last.Kind() == reflect.Func {
		for _, err := range last.Seq2() {
			return errOf(err.Interface())
		}
	}
	return errOf(last.Interface())
}

// silentProvider never has a certificate.
type silentProvider struct{}

func (silentProvider) String() string { return "silent" }

func (silentProvider) Watch(ctx context.Context, _ func(*identity.Credentials, error)) { <-ctx.Done() }

// dialCalls returns the functions that connect. Their server never answers.
func dialCalls(t *testing.T, s *testCluster) map[string]reflect.Value {
	o := nodeOptions(s.Leader(), "silent")
	o.Dialer = func(context.Context, string, string) (net.Conn, error) {
		conn, _ := net.Pipe()
		return conn, nil
	}

	fresh, dir := o, t.TempDir()
	fresh.CertFile = dir + "/crt"
	fresh.KeyFile = dir + "/key"
	fresh.CAFile = dir + "/ca"
	token := identity.NewToken().Text()

	return map[string]reflect.Value{
		"Dial":    reflect.ValueOf(func(ctx context.Context) error { return errOf(client.Dial(ctx, o)) }),
		"Renew":   reflect.ValueOf(func(ctx context.Context) error { return client.Renew(ctx, o) }),
		"CheckCA": reflect.ValueOf(func(ctx context.Context) (bool, error) { return client.CheckCA(ctx, o) }),
		"Enroll":  reflect.ValueOf(func(ctx context.Context) error { return client.Enroll(ctx, fresh, token) }),
		"DialPublish": reflect.ValueOf(func(ctx context.Context) error {
			_, _, err := client.DialPublish(ctx, o, "orders", client.Record{})
			return err
		}),
		"Dial with a provider": reflect.ValueOf(func(ctx context.Context) error {
			return errOf(client.Dial(ctx, client.Options{Servers: o.Servers, Provider: silentProvider{}}))
		}),
	}
}

// declaredCalls lists the exported functions and methods with a context, from the source.
func declaredCalls(t *testing.T) (names []string) {
	files, err := filepath.Glob("../*.go")
	check(t, err)
	for _, path := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		check(t, err)
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || !f.Name.IsExported() || !strings.HasPrefix(types.ExprString(f.Type), "func(ctx ") {
				continue
			}
			name := f.Name.Name
			if f.Recv != nil {
				name = fmt.Sprint(strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*"), ".", name)
			}
			if token.IsExported(name) {
				names = append(names, name)
			}
		}
	}

	return names
}

// TestContextOfEveryCall: while the broker is silent, every call returns when its context ends, with the same error.
// The end of a context ends nothing that its call has opened.
func TestContextOfEveryCall(t *testing.T) {
	suite.Need(t, suite.Check)
	declared, cause := declaredCalls(t), errors.New("the cause")
	for name, end := range map[string]struct {
		after time.Duration
		err   error
	}{
		"ended before": {0, context.Canceled},
		"cancelled":    {time.Second, context.Canceled},
		"deadline":     {time.Second, context.DeadlineExceeded},
	} {
		try := func(t *testing.T, name string, f reflect.Value) {
			ctx, cancel := endingContext(end.after, end.err, cause)
			defer cancel()
			began := time.Now()
			err := callWith(ctx, f)
			if took := time.Since(began); took != end.after || !errors.Is(err, end.err) || !errors.Is(err, cause) ||
				errors.Is(err, client.ErrTimeout) != (end.err == context.DeadlineExceeded) {
				t.Errorf("%s after %v: %v", name, took, err)
			}

			reportsEarlierCalls := name == "Future.Wait" || name == "PublishSet.Wait" || name == "Client.Close"
			if _, sent := errors.AsType[*client.UnknownOutcomeError](err); sent && end.after == 0 && !reportsEarlierCalls {
				t.Errorf("%s was sent: %v", name, err)
			}
		}
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *testCluster) {
				o, address := openAll(t, s), s.Leader().Addr
				s.hold(address, true)
				defer s.hold(address, false)
				calls := o.contextCalls(t)
				maps.Copy(calls, dialCalls(t, s))
				for _, name := range declared {
					if !calls[name].IsValid() && name != derivesContext {
						t.Errorf("%s is not tested", name)
					}
				}
				var running sync.WaitGroup
				for name, f := range calls {
					if name != "Client.Close" {
						running.Go(func() { try(t, name, f) })
					}
				}
				running.Wait()
				running.Go(func() { try(t, "Client.Close", calls["Client.Close"]) })
				time.Sleep(end.after)
				synctest.Wait()
				s.hold(address, false) // Close waits for the reading goroutine
				running.Wait()
			})
		})
	}
}

// endingContext returns a context that ends after a time with an error and a cause.
func endingContext(after time.Duration, err, cause error) (context.Context, context.CancelFunc) {
	if err == context.DeadlineExceeded {
		return context.WithTimeoutCause(context.Background(), after, cause)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	end := func() { cancel(cause) }
	if after == 0 {
		end()
	}
	time.AfterFunc(after, end)
	return ctx, end
}

// TestACancellationIsNotTheEnd: an errgroup cancels its context with the first error of a goroutine, which is often
// io.EOF. A reader must not take that for the end of its own records.
func TestACancellationIsNotTheEnd(t *testing.T) {
	withCluster(t, func(t *testing.T, s *testCluster) {
		o := openAll(t, s)
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(fmt.Errorf("read the input: %w", io.EOF))

		for _, err := range []error{errOf(o.sub.Next(ctx)), errOf(o.consumer.Next(ctx)), o.table.Sync(ctx)} {
			if errors.Is(err, io.EOF) || !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want an error that matches context.Canceled, and not io.EOF", err)
			}
		}
	})
}
