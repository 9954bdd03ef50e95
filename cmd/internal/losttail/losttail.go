package losttail

import (
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// AddMinEpoch adds the flag --min-epoch.
func AddMinEpoch(c *cobra.Command, epoch *timeline.Epoch) {
	c.Flags().Func("min-epoch", "minimum leader `epoch` to report to Kafka clients (default: derived from the clock)",
		func(text string) error {
			n, err := strconv.ParseUint(text, 10, 32)
			if err != nil || n > uint64(timeline.RecoverEpochMax) {
				return fmt.Errorf("it must be a number up to %d", timeline.RecoverEpochMax)
			}
			*epoch = timeline.Epoch(n)
			return nil
		})
}

// itemsShown limits the length of each printed list; -o json has all items.
const itemsShown = 50

// Advise prints what the operator must still do after a recovery or a restore. Some clients cannot notice that the
// cluster is a new one, and tiered records still lie in the old cluster's bucket.
func Advise(a *cli.App, d *recovery.Descendant) {
	a.Infof(`
The new cluster has leader epoch %d. New records get offsets that lost ones may have had. Native clients, HTTPS
cursors, Kafka groups and Kafka consumers that check leader epochs notice that. Left to do:
- Rewind all other readers, or they skip new records: Kafka consumers without a group that use librdkafka before
  2.1, kafka-python 2.0, sarama or kafka-go; groups without a committed offset; programs that store offsets.
  Those that are past these offsets must go back to them, or to a time before %s:`, d.Epoch, cli.FormatTime(d.Time))

	printList(a, d.Ends, func(p recovery.PartitionEnd) string {
		return fmt.Sprintf("%s/%d: %d", p.Topic, p.Partition, p.End)
	})
	if d.Retired > 0 {
		a.Infof("- Restart all transactional producers (%s); they now get a fatal error. Open transactions aborted: %d",
			cli.Plural(d.Retired, "id"), len(d.Aborted))
		printList(a, d.Aborted, strconv.Quote)
	}

	a.Infof(`- Check 'waxwing revoke ls' and the policy before clients connect, and repeat the changes after %s that are
  missing. Until then, a certificate or a permission that you had withdrawn works again.`, cli.FormatTime(d.Time))
	if time.Since(d.Time) > cluster.ClockStepMax {
		a.Infof(`- The last entry is more than 7 days old. Once the node runs, check the clocks, and run 'waxwing cluster
  accept-clock'. Until then, records with a TTL or a delay are refused.`)
	}
	a.Infof("See docs/runbooks/disaster-recovery.md.")
	if d.Tiered == nil {
		return
	}

	a.Infof("")
	ListTiered(a, "The data directory", d.Tiered)
	a.Infof(`- Give every node the archive.url of the old cluster, or one with a copy of its tier/ directory. It must
  contain %s. Never delete anything in that directory.
- If this cluster replaces the old one, run 'waxwing cluster fence' once it is serving. Never do that in a rehearsal.
- Without a fence, this cluster can read these records only while the old cluster keeps their objects. If the old
  cluster is still running, it may delete them once its archive.keep has passed since %s.
See docs/operations/tiering.md.`, d.Tiered.Marker, cli.FormatTime(d.Time))
}

// ListTiered names the records that a file or folder lacks.
func ListTiered(a *cli.App, what string, t *recovery.Tiered) {
	a.Infof("%s lacks %s of tiered topics (%v), which only the bucket has:", what, cli.Plural(int(t.Records), "record"),
		cli.Bytes(t.Bytes))
	printList(a, t.Ranges, func(r recovery.Range) string {
		return fmt.Sprintf("%s/%d: offsets %d to %d", r.Topic, r.Partition, r.First, r.Last)
	})
}

func printList[T any](a *cli.App, items []T, line func(T) string) {
	for _, item := range items[:min(len(items), itemsShown)] {
		a.Infof("    %s", line(item))
	}
	if len(items) > itemsShown {
		a.Infof("    and %d more", len(items)-itemsShown)
	}
}
