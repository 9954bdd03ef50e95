package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// errSettled stops a member with --stop-at-end once all records that existed at its start are settled.
var errSettled = errors.New("everything is settled")

// settledPollInterval is how often --stop-at-end checks the group.
const settledPollInterval = 250 * time.Millisecond

// errNotSettled ends a command that could not settle some records. It has printed each reason before.
var errNotSettled = errors.New("some records could not be acknowledged, returned or rejected (see above); " +
	"the group may deliver some again")

// checkGroup checks the flags of sub -g.
func (o *SubOptions) checkGroup() error {
	switch {
	case o.ack != "auto" && o.ack != "manual" && o.ack != "none":
		return cli.UsageError("--ack %q: give auto, manual or none", o.ack)
	case o.exec != "" && o.ack != "auto":
		return cli.UsageError("sub -g: with --exec, the exit code decides whether a record is acknowledged; omit --ack %s",
			o.ack)
	case o.execFormat != "body" && o.execFormat != "jsonl":
		return cli.UsageError("--exec-input %q: give body or jsonl", o.execFormat)
	case o.StopAtEnd && o.ack == "none":
		return cli.UsageError("sub -g: --stop-at-end never stops with --ack none, which acknowledges nothing; " +
			"use -n or --wait")
	case o.concurrency < 1 || o.concurrency > client.DefaultConsumeWindow:
		return cli.UsageError("--concurrency %d: give a number from 1 to %d", o.concurrency, client.DefaultConsumeWindow)
	case o.Count < 0:
		return cli.UsageError("-n %d: the number must not be negative", o.Count)
	}
	return nil
}

// unsettledMax limits how many records can be printed but not yet settled, with --ack manual and --ack none.
const unsettledMax = 256

// window returns how many records the member may hold: no more than it will handle.
func (o *SubOptions) window() int {
	window := client.DefaultConsumeWindow
	if o.exec != "" { // commands are slow compared with deliveries, so fetching ahead would gain little
		window = o.concurrency
	} else if o.ack != "auto" {
		window = unsettledMax
	}
	return min(cmp.Or(o.Count, window), window)
}

// consume consumes as a member of a group until ctx ends or a limit is reached.
func consume(ctx context.Context, a *cli.App, o *SubOptions) error {
	if err := o.checkGroup(); err != nil {
		return err
	}
	if o.StopAtEnd && o.exec == "" && o.ack == "auto" { // Progress would garble a command's output, or typed lines.
		a.ShowWaitingBesideOutput()
	}

	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		// --wait and --stop-at-end only end the taking of records. A record that is taken is finished under ctx.
		taking, cancel, idle := o.withIdleTimer(ctx)
		defer cancel(nil)

		// Other members may settle the last records, so only the group's positions show when the end is reached. taking
		// then ends with the cause errSettled, which means success.
		var deadAtStart uint64
		if o.StopAtEnd {
			info, err := c.Groups().Get(taking, o.group)
			if err != nil {
				return err
			}
			if err := checkVisible(taking, a, c, &info); err != nil {
				return err
			}
			deadAtStart = deadCount(&info)
			go func() { cancel(untilSettled(taking, c, &info)) }()
		}

		consumer, err := c.OpenConsumer(taking, o.group, client.ConsumeOptions{Window: o.window()})
		if errors.Is(err, errSettled) {
			// The group had nothing left to do before this member had joined.
			return checkLeftovers(ctx, a, c, o.group, deadAtStart)
		}
		if err != nil {
			return err
		}

		work := printAndSettle
		if o.exec != "" {
			work = execute
		}

		shown, err := work(ctx, taking, a, consumer, o, idle)
		if err == nil {
			err = context.Cause(taking)
		}
		settled := errors.Is(err, errSettled)
		if settled {
			err = nil
		}

		// finalError turns an end through --wait into a success, if records were shown and a broker still answers. Close
		// waits for the last acknowledgements.
		err = errors.Join(finalError(taking, c, err, shown), consumer.Close())
		if err != nil || !settled || o.reachedCount(shown) {
			return err
		}
		return checkLeftovers(ctx, a, c, o.group, deadAtStart)
	})
}

// checkLeftovers ends --stop-at-end. A script may delete the topic next, so it fails if records have become dead, and
// warns of scheduled ones.
func checkLeftovers(ctx context.Context, a *cli.App, c *client.Client, group string, deadAtStart uint64) error {
	info, err := c.Groups().Get(ctx, group)
	if err != nil {
		return err
	}

	if scheduled := info.Scheduled.Count; scheduled > 0 {
		a.Warnf("warning: group %s has yet to get %s; see: waxwing group show %[1]s", group,
			cli.Plural(int(scheduled), "scheduled record"))
	}
	if dead := deadCount(&info); dead > deadAtStart {
		return fmt.Errorf("%s became dead; see: waxwing dlq ls %s", cli.Plural(int(dead-deadAtStart), "record"), group)
	}
	return nil
}

func deadCount(info *client.GroupInfo) uint64 {
	if info.Lag == nil {
		return 0
	}
	return info.Lag.Dead
}

// checkVisible keeps --stop-at-end from taking the topics that the caller may not see for empty ones.
func checkVisible(ctx context.Context, a *cli.App, c *client.Client, info *client.GroupInfo) error {
	if info.Lag == nil || !info.Lag.Incomplete {
		return nil
	}

	// The figures are also incomplete for a worker that only lacks the dead-letter topic, which it does not need.
	if info.DeadLetter != "" {
		if mayConsume, err := mayConsumeAll(ctx, c, info.Topics); mayConsume || err != nil {
			return err
		}
	}

	if len(info.Positions) == 0 {
		return &cli.ExitError{Code: cli.ExitDenied, Err: fmt.Errorf("you may read no topic of group %s, so its end is "+
			"unknown; ask an admin for the permission consume on %s", info.Name, strings.Join(info.Topics, " and "))}
	}

	a.Warnf("warning: you may not see all topics of group %s; --stop-at-end waits only for those that you see", info.Name)
	return nil
}

// mayConsumeAll reports whether the policy lets the caller consume each of the patterns.
func mayConsumeAll(ctx context.Context, c *client.Client, patterns []string) (bool, error) {
	for _, pattern := range patterns {
		decision, err := admin.New(c).Policy().Explain(ctx, "", policy.Consume.String(), pattern)
		if err != nil || !decision.Allow {
			return false, err
		}
	}
	return true, nil
}

// untilSettled polls the group until it has settled all records that existed when info was fetched, and then returns
// errSettled.
func untilSettled(ctx context.Context, c *client.Client, info *client.GroupInfo) error {
	type partitionKey struct {
		topic     string
		partition uint32
	}

	ends := map[partitionKey]int64{}
	for _, p := range info.Positions {
		ends[partitionKey{p.Topic, p.Partition}] = p.End
	}

	for {
		// A replayed dead record can lie below the ack floor, so those are counted separately.
		open := false
		for _, p := range info.Positions {
			open = open || p.AckFloor < ends[partitionKey{p.Topic, p.Partition}] || p.Replayed > 0
		}

		if !open {
			return errSettled
		}
		if !tick.Pause(ctx, settledPollInterval) {
			return context.Cause(ctx)
		}

		now, err := c.Groups().Get(ctx, info.Name)
		if err != nil {
			return err
		}
		info = &now
	}
}

// printAndSettle prints the group's records one by one, and settles them as --ack says. It returns how many it has
// printed.
func printAndSettle(ctx, taking context.Context, a *cli.App, consumer *client.Consumer, o *SubOptions,
	idle *idleTimer) (shown int, err error) {
	p := NewPrinter(a, o.Headers)
	defer p.Flush()

	var manual *manualAcks
	switch o.ack {
	case "manual":
		manual = newManualAcks(a)
		p.handles = true
		defer manual.release() // returns the unsettled records to the group

		// When standard input ends, nothing more can be settled, so the deliveries stop, too.
		var cancel context.CancelFunc
		taking, cancel = context.WithCancel(taking)
		defer cancel()
		go func() {
			manual.readLoop(taking)
			cancel()
		}()
	case "none":
		a.Infof("nothing is acknowledged: these records will be delivered again, and each delivery counts toward the " +
			"group's max_deliver")
	}

	pipe := pipeOf(a.Stdout)
	for d, err := range consumer.Deliveries(taking) {
		if err != nil && taking.Err() != nil {
			break // the caller looks at why taking has ended
		}
		if err != nil {
			return shown, err
		}

		// Time spent on a slow reader of the output must not count towards --wait. If the wait is already over, nobody
		// could settle the record with --ack manual.
		inTime := idle.Stop()
		if !inTime {
			d.Release()
			<-taking.Done()
			break
		}

		// Register the record before printing it, because its "ack" line may arrive at once.
		if manual != nil {
			manual.hold(d)
		}

		err := p.Print(&d.Message)
		if err == nil && o.ack == "auto" {
			// A record that still lies in the pipe is lost if the reader ends, so do not acknowledge it yet.
			err = awaitReader(ctx, pipe)
		}
		if err != nil {
			d.Release() // the record is not at fault
			return shown, err
		}

		if o.ack == "auto" {
			d.Ack()
		}
		idle.restart()

		shown++
		a.Waitingf("records read: %d", shown)
		if o.reachedCount(shown) {
			break
		}
	}

	// After -n records, the user must still get the chance to settle the last ones.
	if manual != nil {
		manual.wait(taking)
		return shown, manual.outcome()
	}
	return shown, nil
}
