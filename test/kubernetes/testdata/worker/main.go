// Command worker is a replica of the service in TestPodsNeedNoSecret. It publishes jobs that begin with its pod's name,
// and reports each job that it has consumed. Any error ends it, so that Kubernetes counts a restart.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

const jobs, done, group = "shop.orders.jobs", "shop.orders.done", "shop.orders.workers"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	err := run(ctx)
	if ctx.Err() == nil {
		panic(err)
	}
}

func run(ctx context.Context) (err error) {
	pod, _ := os.Hostname()

	// Without the sidecar, the program exchanges its token itself.
	options := client.Options{Servers: []string{"waxwing.default.svc"}, TokenFile: "/login/token", CAFile: "/login/ca.crt"}
	if os.Getenv("WAXWING_CONFIG_DIR") != "" {
		if options, err = client.OptionsFromEnv(); err != nil {
			return err
		}
	}

	c, err := client.Dial(ctx, options)
	if err != nil {
		return err
	}
	defer c.Close(context.Background())

	ended := make(chan error, 1)
	go func() {
		ended <- c.Consume(ctx, group, client.ConsumeOptions{}, func(ctx context.Context, d *client.Delivery) error {
			_, err := c.Publish(ctx, done, client.Record{Body: fmt.Appendf(nil, "%s %s", pod, d.Body)})
			return err
		})
	}()

	for n := 0; ; n++ {
		if _, err := c.Publish(ctx, jobs, client.Record{Body: fmt.Appendf(nil, "%s/%d", pod, n)}); err != nil {
			return err
		}

		select {
		case err := <-ended:
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}
