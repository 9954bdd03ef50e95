package topic

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/pubsub"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
	"github.com/waxwing-mq/waxwing/internal/position"
)

// topicFlags are the flags for the settings of a topic.
type topicFlags struct {
	partitions   uint32
	maxAge       string
	maxBytes     string
	maxRecords   uint64
	compact      bool
	minAge       string
	tombstoneAge string
	ifNotExists  bool
}

func (f *topicFlags) add(c *cobra.Command) {
	p := c.Flags()
	p.Uint32Var(&f.partitions, "partitions", 0, "number of partitions (default 1); it can be increased, never reduced")
	p.StringVar(&f.maxAge, "max-age", "", "delete records older than this, such as 90m, 168h or 7d")
	p.StringVar(&f.maxBytes, "max-bytes", "", "delete the oldest records beyond this size, such as 512MiB or 10GiB")
	p.Uint64Var(&f.maxRecords, "max-records", 0, "delete the oldest records beyond this number")
	p.BoolVar(&f.compact, "compact", false, "keep only the latest record of each key")
	p.StringVar(&f.minAge, "min-age", "", "with --compact: a record replaces older ones only at this age, such as 1h")
	p.StringVar(&f.tombstoneAge, "tombstone-age", "", "with --compact: keep tombstones at least this long (default 24h)")
}

// change collects the flags that were set.
func (f *topicFlags) change(c *cobra.Command) (client.TopicChange, error) {
	var ch client.TopicChange
	given := c.Flags().Changed
	if given("partitions") {
		ch.Partitions = &f.partitions
	}
	if given("compact") {
		ch.Compact = &f.compact
	}
	if given("max-bytes") {
		n, err := cli.ParseSize(f.maxBytes)
		if err != nil {
			return ch, cli.UsageError("--max-bytes: %w", err)
		}
		ch.MaxBytes = &n
	}
	if given("max-records") {
		ch.MaxRecords = &f.maxRecords
	}
	err := cmp.Or(parseAge(c, "max-age", f.maxAge, &ch.MaxAge), parseAge(c, "min-age", f.minAge, &ch.MinAge),
		parseAge(c, "tombstone-age", f.tombstoneAge, &ch.TombstoneAge))
	return ch, err
}

// parseAge reads the value of a flag, if it was set.
func parseAge(c *cobra.Command, flag, value string, into **time.Duration) error {
	if !c.Flags().Changed(flag) {
		return nil
	}
	d, err := position.ParseAge(value)
	if err != nil {
		return cli.UsageError("--%s: %w", flag, err)
	}
	*into = &d
	return nil
}

// spec returns the settings of a new topic.
func (f *topicFlags) spec(c *cobra.Command) (client.TopicSpec, error) {
	ch, err := f.change(c)
	if err != nil {
		return client.TopicSpec{}, err
	}
	return client.TopicSpec{Partitions: f.partitions, MaxAge: orZero(ch.MaxAge), MaxBytes: orZero(ch.MaxBytes),
		MaxRecords: f.maxRecords, Compact: f.compact, MinAge: orZero(ch.MinAge),
		TombstoneAge: orZero(ch.TombstoneAge)}, nil
}

func orZero[T any](p *T) T { return *cmp.Or(p, new(T)) }

func NewCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("topic", "Create, list, show, change and remove topics",
		newTopicCreate(a), newTopicList(a), newTopicShow(a), newTopicAlter(a), newTopicRemove(a), newTopicPeek(a))
}

func newTopicCreate(a *cli.App) *cobra.Command {
	var f topicFlags
	c := &cobra.Command{Use: "create NAME", Short: "Create a topic", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, list []string) error {
			spec, err := f.spec(cmd)
			if err != nil {
				return err
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				if f.ifNotExists {
					info, created, err := c.Topics().CreateIfMissing(ctx, list[0], spec)
					if err != nil {
						return err
					}
					if !created {
						a.Infof("topic %s exists already", info.Name)
					}
					return showTopic(a, &info)
				}
				info, err := c.Topics().Create(ctx, list[0], spec)
				if err != nil {
					return err
				}
				return showTopic(a, &info)
			})
		}}
	f.add(c)
	c.Flags().BoolVar(&f.ifNotExists, "if-not-exists", false, "succeed if the topic exists, even with other settings")
	return c
}

// topicsAs returns the client's topic functions. With local, they read the state of the connected node.
func topicsAs(c *client.Client, local bool) *client.Topics {
	if local {
		return c.Topics().Local()
	}
	return c.Topics()
}

func newTopicList(a *cli.App) *cobra.Command {
	var local bool
	c := &cobra.Command{Use: "ls [PATTERN]", Short: "List the topics that you may use",
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, list []string) error {
			pattern := ">"
			if len(list) == 1 {
				pattern = list[0]
			}
			topics := []*adminjson.Topic{}
			t := &cli.Table{Head: []string{"NAME", "PARTITIONS", "RECORDS", "MAX AGE", "MAX BYTES", "MAX RECORDS"}}
			for info, err := range topicsAs(c, local).List(ctx, pattern) {
				if err != nil {
					return err
				}
				j := topicOf(&info)
				topics = append(topics, j)
				t.Add(j.Name, len(j.Partitions), j.Records, orUnlimited(j.MaxAge), orUnlimited(cli.Bytes(j.MaxBytes)),
					orUnlimited(j.MaxRecords))
			}
			return a.Print(topics, t)
		})}
	cli.LocalFlag(c, &local)
	return c
}

func newTopicShow(a *cli.App) *cobra.Command {
	var local bool
	c := &cobra.Command{Use: "show NAME", Short: "Show one topic", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, list []string) error {
			info, err := topicsAs(c, local).Get(ctx, list[0])
			if err != nil {
				return err
			}
			return showTopic(a, &info)
		})}
	cli.LocalFlag(c, &local)
	return c
}

func newTopicAlter(a *cli.App) *cobra.Command {
	var f topicFlags
	c := &cobra.Command{Use: "alter NAME", Short: "Change settings of a topic", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, list []string) error {
			change, err := f.change(cmd)
			if err != nil {
				return err
			}
			if change == (client.TopicChange{}) {
				return cli.UsageError("topic alter: nothing to change; give --partitions, --max-age, --max-bytes, " +
					"--max-records, --compact, --min-age or --tombstone-age")
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				info, err := c.Topics().Alter(ctx, list[0], change)
				if err != nil {
					return err
				}
				if change.Partitions != nil {
					a.Infof("note: records with the same key may now go to a different partition than before")
				}
				if s := info.Spec; s.Compact && (s.MaxAge > 0 || s.MaxBytes > 0) {
					a.Infof("note: max_age and max_bytes also delete the latest record of a key; set them to 0 to keep all keys")
				}
				return showTopic(a, &info)
			})
		}}
	f.add(c)
	return c
}

func newTopicRemove(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "rm NAME", Short: "Remove a topic and its records", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, list []string) error {
			question := "Remove topic " + list[0] + " and all its records?"
			return a.WithConfirmation(cmd.Context(), question, func(ctx context.Context, c *client.Client) error {
				return c.Topics().Delete(ctx, list[0])
			})
		}}
}

func newTopicPeek(a *cli.App) *cobra.Command {
	var n int
	var from string
	c := &cobra.Command{Use: "peek NAME", Short: "Read records without changing anything",
		Args: cli.Args(cobra.ExactArgs(1)), RunE: func(cmd *cobra.Command, list []string) error {
			o := pubsub.SubOptions{Topics: list, From: from, Count: n, StopAtEnd: true, Headers: true}
			return pubsub.Subscribe(cmd.Context(), a, &o)
		}}
	c.Flags().IntVarP(&n, "count", "n", 10, "at most `N` records")
	c.Flags().StringVar(&from, "from", "earliest", "where to start, as in 'waxwing sub'")
	return c
}

func topicOf(i *client.TopicInfo) *adminjson.Topic {
	t := &adminjson.Topic{Name: i.Name, Incarnation: i.Incarnation, Created: cli.FormatTime(i.Created),
		CreatedBy: i.CreatedBy,
		MaxAgeMs:  i.Spec.MaxAge.Milliseconds(), MaxBytes: i.Spec.MaxBytes, MaxRecords: i.Spec.MaxRecords,
		Compact: i.Spec.Compact, MinAgeMs: i.Spec.MinAge.Milliseconds(), TombstoneAgeMs: i.Spec.TombstoneAge.Milliseconds()}
	t.Complete(i.Partitions)
	return t
}

func showTopic(a *cli.App, i *client.TopicInfo) error {
	j := topicOf(i)
	t := &cli.Table{}
	t.Add("name", j.Name)
	t.Add("incarnation", j.Incarnation)
	t.Add("created", j.Created+" by "+j.CreatedBy)
	t.Add("max_age", orUnlimited(j.MaxAge))
	t.Add("max_bytes", orUnlimited(cli.Bytes(j.MaxBytes)))
	t.Add("max_records", orUnlimited(j.MaxRecords))
	if j.Compact {
		t.Add("compact", "yes")
		t.Add("min_age", i.Spec.MinAge.String())
		t.Add("tombstone_age", i.Spec.TombstoneAge.String())
	}
	for _, p := range j.Partitions {
		t.Add(fmt.Sprint("partition ", p.Partition), fmt.Sprintf("offsets %d to %d", p.Low, p.Next))
	}
	return a.Print(j, t)
}

func orUnlimited[T comparable](limit T) any { return cli.Or(limit, "unlimited") }
