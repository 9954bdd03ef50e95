package integration

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestHandlerTimeoutFailsOnlyTheSlowJob(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, slow := range map[string]func(context.Context) error{
		"obeys its context": func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		},
		"ignores its context": func(context.Context) error {
			time.Sleep(3 * time.Minute)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			withWorkQueue(t, 0, client.GroupSpec{MaxDeliver: 1}, func(t *testing.T, q *workQueue) {
				o := client.ConsumeOptions{Timeout: 10 * time.Second}
				q.work(q.connect("a", nil), o, func(ctx context.Context, d *client.Delivery) error {
					if d.Offset == 0 {
						return slow(ctx)
					}
					return nil
				})
				q.add(3, 9*time.Second)

				q.after(12*time.Second, 0)
				dead := deadOf(t, q.admin)
				if len(dead) != 1 || !strings.Contains(dead[0].Reason, "time limit of 10s") {
					t.Errorf("dead records: got %+v, want one that names the limit", dead)
				}

				q.after(time.Minute, 2)
				q.after(3*time.Minute, 2)
				if dead := deadOf(t, q.admin); len(dead) != 1 {
					t.Errorf("%d records are dead, want 1", len(dead))
				}
			})
		})
	}
}

func TestConsumeEndsIfStuckHandlersPileUp(t *testing.T) {
	suite.Need(t, suite.Check)
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		q.add(200, 0)
		w := q.connect("a", func(o *client.Options) { o.Logger = slog.New(slog.DiscardHandler) })

		o := client.ConsumeOptions{Concurrency: 8, Timeout: time.Second}
		err := w.Consume(t.Context(), "billing", o, func(context.Context, *client.Delivery) error {
			<-t.Context().Done()
			return nil
		})
		if !errors.Is(err, client.ErrHandlerTimeout) {
			t.Errorf("Consume returned %v, want ErrHandlerTimeout", err)
		}
	})
}

// TestAbortIsNoFailedDelivery lets the library abort a job that has only one attempt.
func TestAbortIsNoFailedDelivery(t *testing.T) {
	suite.Need(t, suite.Check)
	slowToStop := func(ctx context.Context, _ *worker) error {
		<-ctx.Done()
		time.Sleep(time.Minute)
		return ctx.Err()
	}
	loseMajority := func(q *workQueue, _ *worker) {
		q.Kill("n2")
		q.Kill("n3")
		time.Sleep(30 * time.Second)
		q.Start("n2", "n3")
	}

	for name, c := range map[string]struct {
		job   func(context.Context, *worker) error
		abort func(*workQueue, *worker)
	}{
		"no majority": {slowToStop, loseMajority},
		"no majority, then Close": {slowToStop, func(q *workQueue, w *worker) {
			loseMajority(q, w)
			time.Sleep(9 * time.Second)
			check(q.t, w.Close(q.t.Context()))
		}},
		"Close refuses a publish": {
			job: func(ctx context.Context, w *worker) error {
				time.Sleep(1500 * time.Millisecond)
				return errOf(w.Publish(ctx, "results", client.Record{}))
			},
			abort: func(q *workQueue, w *worker) {
				// Close waits for this record while the job tries to publish.
				for _, id := range q.IDs {
					q.Clients.Hold(w.name, id+".client")
					time.AfterFunc(time.Second, func() { q.Clients.Release(w.name, id+".client") })
				}
				w.PublishAsync(q.t.Context(), "results", client.Record{})
				check(q.t, w.Close(q.t.Context()))
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			spec := client.GroupSpec{MaxDeliver: 1, AckWait: 10 * time.Second}
			withWorkQueue(t, 3, spec, func(t *testing.T, q *workQueue) {
				w := q.connect("a", nil)
				begun := false
				q.work(w, client.ConsumeOptions{}, func(ctx context.Context, _ *client.Delivery) error {
					if begun {
						return nil
					}
					begun = true
					return c.job(ctx, w)
				})

				q.add(1, 0)
				time.Sleep(time.Second)
				c.abort(q, w)
				time.Sleep(time.Minute)

				q.start("b")
				done := q.doneAfter(10 * time.Second)
				if dead := deadOf(t, q.admin); done != 1 || len(dead) != 0 {
					t.Errorf("%d jobs are done and %d dead, want 1 and 0", done, len(dead))
				}
			})
		})
	}
}

func TestAbortOfAFetchedJobIsNoFailedDelivery(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, settle := range map[string]func(*client.Delivery){
		"nack": (*client.Delivery).Nack,
		"term": func(d *client.Delivery) {
			err := d.Term(context.Background(), "interrupted")
			if !errors.Is(err, client.ErrStaleDelivery) {
				t.Errorf("Term: got %v, want ErrStaleDelivery", err)
			}
		},
		"unsettled": func(*client.Delivery) {},
	} {
		t.Run(name, func(t *testing.T) {
			withWorkQueue(t, 3, client.GroupSpec{MaxDeliver: 1}, func(t *testing.T, q *workQueue) {
				consumer, err := q.connect("a", nil).OpenConsumer(t.Context(), "billing", client.ConsumeOptions{})
				check(t, err)

				q.add(1, 0)
				jobs, err := consumer.Fetch(t.Context(), 1, time.Minute)
				check(t, err)
				work, stop := jobs[0].KeepAliveContext(t.Context())

				q.Kill("n2")
				q.Kill("n3")
				<-work.Done()
				q.Start("n2", "n3")
				time.Sleep(20 * time.Second)

				stop()
				settle(jobs[0])
				check(t, consumer.Close())

				q.start("b")
				q.after(10*time.Second, 1)
			})
		})
	}
}

func TestFailedJobsAreAlwaysLogged(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		var log bytes.Buffer
		w := q.connect("a", func(o *client.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		q.add(1, 0)

		defer func() {
			value := recover()
			if value != "out of range" {
				t.Errorf("Consume panics with %v, want the handler's value", value)
			}

			check(t, w.Close(t.Context()))
			for _, want := range []string{"database is down", "out of range", "attempt=2", "handler_test.go"} {
				if !strings.Contains(log.String(), want) {
					t.Errorf("the log lacks %q: %s", want, &log)
				}
			}
		}()

		o := client.ConsumeOptions{OnError: func(*client.Delivery, error) error { return nil }}
		check(t, w.Consume(t.Context(), "billing", o, func(_ context.Context, d *client.Delivery) error {
			if d.Attempt == 1 {
				return errors.New("database is down")
			}
			panic("out of range")
		}))
	})
}

// TestInterruptedHandlerDoesNotAcknowledge has a handler that gives up its job, and returns nil, when its context ends.
func TestInterruptedHandlerDoesNotAcknowledge(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, c := range map[string]struct {
		timeout   time.Duration
		interrupt func(w *worker, stop func())
	}{
		"time limit": {time.Second, func(*worker, func()) {}},
		"stop":       {0, func(_ *worker, stop func()) { stop() }},
		"outage": {0, func(w *worker, _ func()) {
			w.setDown(true)
			time.Sleep(6 * time.Second)
			w.setDown(false)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
				q.add(1, 0)
				w := q.connect("a", nil)
				ctx, stop := context.WithCancel(t.Context())
				defer stop()

				giveUp := func(ctx context.Context, _ *client.Delivery) error {
					<-ctx.Done()
					stop()
					return nil
				}

				ended := make(chan error, 1)
				go func() { ended <- w.Consume(ctx, "billing", client.ConsumeOptions{Timeout: c.timeout}, giveUp) }()
				synctest.Wait()
				c.interrupt(w, stop)
				if err := <-ended; !errors.Is(err, context.Canceled) {
					t.Errorf("Consume returned %v, want the error of its context", err)
				}

				q.start("b")
				q.after(time.Minute, 1)
			})
		})
	}
}
