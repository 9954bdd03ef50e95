package topic

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/pubsub"
	"github.com/waxwing-mq/waxwing/cmd/internal/storage"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// usage has the help text of each setting of a topic.
var usage = map[string]string{
	"partitions":    "`number` of partitions (default 1, also for 0); it can be increased, never reduced",
	"max_age":       "delete records older than this `age`, such as 90m, 168h or 7d",
	"max_bytes":     "maximum `size` per partition, such as 10GiB; a full queue rejects publishes",
	"max_records":   "maximum `number` of records per partition; a full queue rejects publishes",
	"compact":       "keep only the latest record of each key",
	"min_age":       "with --compact: minimum `age` at which a record replaces older ones, such as 1h",
	"tombstone_age": "with --compact: minimum `time` to keep tombstones (default 24h)",
	"queue":         "make the topic a work queue, which deletes records once all its groups have acknowledged them",
	"tiered":        "move old records to tiered storage in the archive bucket, where they remain readable",
	"local_age":     "with --tiered: move records at this `age`, such as 1h (default: when a disk is half full)",
	"append_time":   "show Kafka clients the append time of new records, not their event time",
	"protected":     "reject removal, purging and reduced retention until 'waxwing topic unprotect'",

	"compact_within":    "with --compact: compact once a record reaches this `age`, even if that frees little space",
	"max_message_bytes": "reject records and Kafka batches larger than this `size`",
	"max_event_ahead":   "reject records whose event time is more than this `time` in the future",
	"kafka_compression": "send records to Kafka clients in this `codec`: gzip, snappy, lz4 or zstd",
	"kafka_configs":     "`text` with the Kafka configs and replica assignment that Kafka tools set and read back",
}

// NewCommand returns `waxwing topic`.
func NewCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("topic", "Create, list, show, change, purge, remove and restore topics",
		newTopicCreate(a), newTopicList(a), newTopicShow(a), newTopicAlter(a), newTopicPurge(a), newTopicRemove(a),
		newTopicPeek(a), newTopicDetach(a), newTopicProtect(a), newTopicUnprotect(a),
		storage.NewTopicRestoreCommand(a, usage))
}

func newTopicCreate(a *cli.App) *cobra.Command {
	var s cli.Settings[client.TopicSpec]
	var ifNotExists bool
	c := &cobra.Command{Use: "create NAME", Short: "Create a topic", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			if ifNotExists {
				info, created, err := c.Topics().CreateIfMissing(ctx, args[0], s.Spec)
				if err != nil {
					return err
				}

				// The broker cannot tell --queue=false from an omitted flag, so that case is checked here.
				if err := setting.CheckDeclaredTopic(info.Name, &info.TopicSpec, &s.Spec, s.Given); err != nil {
					return &client.RejectedError{Op: "create topic", Resource: info.Name, Code: protocol.CodeExists,
						Text: err.Error()}
				}
				return reportCreation(a, &info, created)
			}

			info, err := c.Topics().Create(ctx, args[0], s.Spec)
			if err != nil {
				return err
			}
			return reportCreation(a, &info, true)
		})}

	s.AddFlags(c, setting.Topic, usage, false)
	c.Flags().BoolVar(&ifNotExists, "if-not-exists", false,
		"succeed if the topic exists, unless a given --queue or --compact differs")
	return c
}

// reportCreation prints one line about a topic, or all its settings with -o json.
func reportCreation(a *cli.App, info *client.TopicInfo, created bool) error {
	if !created {
		a.Infof("topic %s exists already", info.Name)
	}
	if a.Flags.Output == "json" {
		return a.PrintJSON(info)
	}
	if !created {
		return nil
	}

	kind := "topic"
	if info.Queue {
		kind = "queue"
	}
	_, err := fmt.Fprintf(a.Stdout, "Created %s %s with %s.\n", kind, info.Name,
		cli.Plural(int(info.Partitions), "partition"))
	return err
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
	c := &cobra.Command{Use: "ls [PATTERN]", Short: "List the topics that you have access to",
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			pattern := ">"
			if len(args) == 1 {
				pattern = args[0]
			}

			topics := []client.TopicInfo{}
			t := &cli.Table{
				Head: []string{"NAME", "PARTITIONS", "RECORDS", "MAX AGE", "MAX BYTES IN ALL",
					"MAX RECORDS IN ALL", "STORED", "TIERED", "IN/S", "PROTECTED", "QUEUE"},
				Optional: []string{"STORED", "IN/S", "MAX AGE", "TIERED", "PROTECTED", "MAX BYTES IN ALL", "MAX RECORDS IN ALL"},
			}
			for info, err := range topicsAs(c, local).List(ctx, pattern) {
				if err != nil {
					return err
				}
				topics = append(topics, info)
				t.Add(info.Name, info.Partitions, info.Records, orUnlimited(info.MaxAge),
					orUnlimited(cli.Bytes(info.MaxBytesTotal)), orUnlimited(info.MaxRecordsTotal), cli.Bytes(info.Bytes),
					cli.Bytes(info.TieredBytes), cli.Bytes(info.BytesPerSecond), cli.YesNo(info.Protected), cli.YesNo(info.Queue))
			}

			return a.Print(topics, t)
		})}

	cli.LocalFlag(c, &local)
	return c
}

func newTopicShow(a *cli.App) *cobra.Command {
	var local bool
	c := &cobra.Command{Use: "show NAME", Short: "Show the settings and the size of a topic",
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			info, err := topicsAs(c, local).Get(ctx, args[0])
			if err != nil {
				return err
			}
			return showTopic(a, &info)
		})}
	cli.LocalFlag(c, &local)
	return c
}

func newTopicAlter(a *cli.App) *cobra.Command {
	var s cli.Settings[client.TopicSpec]
	c := &cobra.Command{Use: "alter NAME", Short: "Change a topic's settings", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(s.Given) == 0 {
				return cli.UsageError("topic alter: nothing to change; see waxwing topic alter --help")
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				info, err := alter(ctx, a, c, args[0], &s)
				if err != nil {
					return err
				}

				// Point out the effects of the settings that are easy to overlook.
				if s.Spec.Partitions > 0 {
					a.Infof("note: records with the same key may now go to a different partition than before")
				}
				if info.Compact && (info.MaxAge > 0 || info.MaxBytes > 0) {
					a.Infof("note: max_age and max_bytes also delete the latest record of a key; set them to 0 to keep all keys")
				}
				if !info.Tiered && info.TieredBytes > 0 {
					a.Infof("note: %v of its records stay in the bucket, and readable", cli.Bytes(info.TieredBytes))
				}
				return showTopic(a, &info)
			})
		}}

	s.AddFlags(c, setting.Topic, usage, true)
	return c
}

// alter changes settings, after a confirmation if the topic would delete records sooner.
func alter(ctx context.Context, a *cli.App, c *client.Client, name string,
	s *cli.Settings[client.TopicSpec]) (client.TopicInfo, error) {
	var info client.TopicInfo
	err := a.Delete(ctx, &cli.Deletion{
		Question: "Let topic " + name + " delete these records?",
		Tunes:    true,
		Preview: func(ctx context.Context) (client.TopicLoss, error) {
			return c.Topics().PreviewAlter(ctx, name, s.Spec, s.Given...)
		},
		Do: func(ctx context.Context, confirmed client.TopicLoss) (err error) {
			info, err = c.Topics().Confirmed(confirmed).Alter(ctx, name, s.Spec, s.Given...)
			return err
		},
	})
	return info, err
}

func newTopicPurge(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "purge NAME", Short: "Delete a topic's records without removing the topic",
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			loss, err := c.Topics().PreviewPurge(ctx, args[0])
			if err != nil {
				return err
			}

			a.ShowPreview(loss.Lines)
			if err := a.Confirm("Delete all records of topic " + args[0] + "?"); err != nil {
				return err
			}

			info, err := c.Topics().Confirmed(loss).Purge(ctx, args[0])
			if err != nil {
				return err
			}

			return showTopic(a, &info)
		})}
}

func newTopicDetach(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "detach QUEUE GROUP",
		Short: "Stop a work queue from retaining records for a group",
		Long: `Stop a queue from retaining records for a group. The queue then deletes records as soon as its other
groups have acknowledged them. The group is attached again when an identity with a permission on the
queue joins or alters the group.`,
		Args: cli.Args(cobra.ExactArgs(2)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			queue, group := args[0], args[1]
			return a.Delete(ctx, &cli.Deletion{
				Question: "Let " + queue + " delete records that group " + group + " has not consumed?",
				Preview: func(ctx context.Context) (client.TopicLoss, error) {
					return cli.OrUnknownLoss(c.Topics().PreviewDetach(ctx, queue, group))
				},
				Do: func(ctx context.Context, confirmed client.TopicLoss) error {
					return c.Topics().Confirmed(confirmed).Detach(ctx, queue, group)
				},
			})
		})}
}

func newTopicRemove(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "rm NAME", Short: "Remove a topic and its records", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			return a.Delete(ctx, &cli.Deletion{
				Question: "Remove topic " + args[0] + " and all its records?",
				Preview: func(ctx context.Context) (client.TopicLoss, error) {
					return c.Topics().PreviewDelete(ctx, args[0])
				},
				Do: func(ctx context.Context, confirmed client.TopicLoss) error {
					return c.Topics().Confirmed(confirmed).Delete(ctx, args[0])
				},
			})
		})}
}

func newTopicPeek(a *cli.App) *cobra.Command {
	var n int
	var from string
	c := &cobra.Command{Use: "peek NAME", Short: "Read records without changing anything",
		Args: cli.Args(cobra.ExactArgs(1)), RunE: func(cmd *cobra.Command, args []string) error {
			o := pubsub.SubOptions{Topics: args, From: from, Count: n, StopAtEnd: true, Headers: true}
			return pubsub.Subscribe(cmd.Context(), a, &o)
		}}
	c.Flags().IntVarP(&n, "count", "n", 10, "at most `N` records")
	c.Flags().StringVar(&from, "from", "earliest", "start position, as in 'waxwing sub'")
	return c
}

// showTopic prints a topic: its settings, its size, the attached groups if it is a queue, and the offsets of each
// partition.
func showTopic(a *cli.App, info *client.TopicInfo) error {
	t := &cli.Table{}
	t.Add("name", info.Name)
	t.Add("incarnation", info.Incarnation)
	t.Add("created", cli.FormatTime(info.Created)+" by "+info.CreatedBy)

	// The settings come from their table, so a new one needs a case only if its bare value would mislead.
	for v := range setting.Topic.Values(&info.TopicSpec) {
		switch {
		case !setting.Topic.Applies(&info.TopicSpec, v), v.Type == setting.Text && v.IsZero(): // not shown
		case v.Limit && v.IsZero():
			t.Add(v.Name, "unlimited")
		case v.Name == "local_age" && v.IsZero():
			t.Add(v.Name, "until a disk is half full")
		case v.Name == "max_bytes":
			t.Add(v.Name, cli.Bytes(info.MaxBytes), "per partition")
			t.Add("max_bytes_total", cli.Bytes(info.MaxBytesTotal))
		case v.Name == "max_records":
			t.Add(v.Name, info.MaxRecords, "per partition")
			t.Add("max_records_total", info.MaxRecordsTotal)
		case v.Type == setting.Bool:
			t.Add(v.Name, cli.YesNo(!v.IsZero()))
		default:
			t.Add(v.Name, v)
		}
	}

	if info.Queue && (info.MaxRecords > 0 || info.MaxBytes > 0) {
		t.Add("full_percent", info.FullPercent)
	}

	t.Add("records", info.Records)
	t.Add("bytes", cli.Bytes(info.Bytes))
	if info.Tiered || info.TieredBytes > 0 {
		t.Add("tiered_bytes", cli.Bytes(info.TieredBytes))
	}

	t.Add("bytes_per_second", cli.Bytes(info.BytesPerSecond))
	for _, g := range info.Attached {
		text := fmt.Sprintf("%s (%s): lag %d, %d dead", g.Name, g.Kind, g.Pending, g.Dead)
		if !g.Empties { // this group alone cannot make the queue delete a record
			text += "; only holds records back"
		}
		t.Add("attached", text)
	}

	for _, reason := range info.Kept {
		t.Add("kept", reason)
	}

	for _, p := range info.Offsets {
		text := fmt.Sprintf("offsets %d to %d", p.Low, p.Next)
		if p.Held > 0 {
			text += fmt.Sprintf("; from %d on, readers wait for a transaction (waxwing transaction ls)", p.Next-p.Held)
		}
		t.Add(fmt.Sprint("partition ", p.Partition), text)
	}
	return a.Print(info, t)
}

func orUnlimited[T comparable](limit T) any { return cli.Or(limit, "unlimited") }
