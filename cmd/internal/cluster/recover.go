package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/cmd/internal/losttail"
	"github.com/waxwing-mq/waxwing/cmd/internal/owner"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// newClusterRecover returns `waxwing cluster recover`. It works on a data folder, and contacts no broker.
func newClusterRecover(a *cli.App) *cobra.Command {
	var file, dir string
	var dry bool
	var minEpoch timeline.Epoch
	var loadKeys func() (*keyring.Ring, error)
	c := &cobra.Command{
		Use:   "recover -c FILE | --data-dir DIR",
		Short: "Create a new cluster from one stopped node after permanent loss of the majority",
		Long: `Create a new cluster from the data directory of one stopped node. Use this command only if a
majority of the nodes is permanently lost. If the other nodes can be brought back, do that instead,
because it loses no data. The command requires only access to the data directory.

The command first reads the whole directory, prints its findings, and prompts for confirmation. If
several nodes survived, run it with --dry-run on each, and recover the node with the highest last
term or, if the terms are equal, the highest last entry. If the data is corrupt, the command fails
without changing anything. A single-node cluster needs recovery only if it has lost the end of its
Raft log; the command then creates a new cluster without the lost entries.

On a standby, this command performs the failover. A running standby that has no leader stops for the
recovery and then restarts automatically. The records in the standby's sealed segments are not read,
so recovery time does not depend on their size. Check them later with 'waxwing storage scrub', while
the node is serving.

After recovery, the node is the only member of a new cluster with a new ID. It keeps its records and
their offsets, topics, policy, revocations and producers. Acknowledged records that were not
replicated to this node are lost. Open transactions are aborted, and the command prints the
remaining steps for clients. The other nodes are removed, and can rejoin only with empty data
directories.

If the command is interrupted, no broker can start on the directory until you run the command again.
It is safe to repeat.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			keys, err := loadKeys()
			if err != nil {
				return err
			}

			o, err := survivorOf(c.Context(), a, file, dir, keys)
			if err != nil {
				return err
			}

			o.options.MinEpoch = minEpoch
			return recoverCluster(c.Context(), a, o, dry)
		},
	}

	f := c.Flags()
	f.StringVarP(&file, "config", "c", "", "node configuration file")
	f.StringVar(&dir, "data-dir", "", "data directory of the node (node.data_dir), if there is no configuration file")
	f.BoolVar(&dry, "dry-run", false, "print the findings without changing anything")
	losttail.AddMinEpoch(c, &minEpoch)
	loadKeys = a.KeyFlag(c)
	return c
}

// survivorFolder is the data folder to recover, with everything that is needed to open it.
type survivorFolder struct {
	dir     string
	node    string // the node that the folder must belong to; empty if any will do
	keys    *keyring.Ring
	options recovery.RecoverOptions
}

// survivorOf returns the folder that the flags name.
func survivorOf(ctx context.Context, a *cli.App, file, dir string, keys *keyring.Ring) (survivorFolder, error) {
	if (file == "") == (dir == "") {
		return survivorFolder{}, cli.UsageError(
			"cluster recover: set either -c (the node's configuration) or --data-dir (its data directory)")
	}

	o := recovery.RecoverOptions{OnFatal: func(err error) {
		fmt.Fprintf(a.Stderr, "waxwing: recover: %v; check the disk, then run it again\n", err)
		a.Exit(cli.ExitFailure)
	}}
	if dir != "" {
		return survivorFolder{dir: dir, keys: keys, options: o}, nil
	}

	// Keys from the flag or the environment take precedence over those of the configuration.
	c, err := config.Load(file, a.Env, nil)
	if err == nil && len(keys.IDs()) == 0 {
		_, err = c.LoadKeys(ctx, keys)
	}
	if err != nil {
		return survivorFolder{}, err
	}

	o.SegmentBytes = int64(c.SegmentBytes)
	o.GuardBytes = uint64(c.GuardBytes)
	return survivorFolder{c.DataDir, c.NodeID, keys, o}, nil
}

// SurvivorJSON is the result of recover, as -o json prints it.
type SurvivorJSON struct {
	Dir        string            `json:"dir"`
	Node       string            `json:"node"`
	Standby    bool              `json:"standby"` // the node is a standby, so its sealed records were not read
	State      string            `json:"state"`   // lost, unfinished, shortened or alone
	Cluster    string            `json:"cluster"`
	Members    []foundMemberJSON `json:"members"`
	Removed    []string          `json:"removed"` // nodes whose data folders are refused after a recovery
	Log        foundLogJSON      `json:"log"`
	Missing    string            `json:"missing"` // describes the lost end of the log; empty if no loss is known
	Segment    uint64            `json:"segment"` // the newest sealed segment, or 0
	Sealed     uint64            `json:"sealed"`  // last entry in a sealed segment
	Records    int64             `json:"records"`
	Partitions []foundPartJSON   `json:"partitions"`
	Recovered  *recoveredJSON    `json:"recovered"` // null if nothing was changed
}

type foundMemberJSON struct {
	ID    string `json:"id"`
	Peer  string `json:"peer"`
	Voter bool   `json:"voter"`
}

type foundLogJSON struct {
	First    uint64 `json:"first"`
	Last     uint64 `json:"last"`
	LastTerm uint64 `json:"last_term"`
}

type foundPartJSON struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	First     int64  `json:"first"`
	Next      int64  `json:"next"`
	Tiered    int64  `json:"tiered,omitempty"` // how many of the first records are only in the bucket
}

type recoveredJSON struct {
	Cluster string `json:"cluster"` // the new ID
	Term    uint64 `json:"term"`
	Index   uint64 `json:"index"` // the first entry of the new cluster
	*recovery.Descendant
}

// states are the words for the states of a recovery.
var states = map[recovery.RecoveryState]string{recovery.MajorityLost: "lost", recovery.RecoveryUnfinished: "unfinished",
	recovery.LogShortened: "shortened", recovery.RecoveryNotNeeded: "alone"}

func survivorJSONOf(dir string, report *recovery.SurvivorReport) *SurvivorJSON {
	j := &SurvivorJSON{
		Dir:        dir,
		Node:       report.Node,
		State:      states[report.State],
		Cluster:    report.Cluster,
		Members:    []foundMemberJSON{},
		Standby:    report.Standby,
		Removed:    append([]string{}, report.Removed...),
		Log:        foundLogJSON{report.First, report.Last, report.LastTerm},
		Missing:    report.Missing,
		Segment:    report.Segment,
		Sealed:     report.Sealed,
		Partitions: []foundPartJSON{},
	}
	for _, m := range report.Members {
		j.Members = append(j.Members, foundMemberJSON{m.Node, m.Peer, m.Voter})
	}

	for _, p := range report.Partitions {
		j.Records += p.Next - p.First
		j.Partitions = append(j.Partitions, foundPartJSON(p))
	}

	slices.SortFunc(j.Partitions, func(a, b foundPartJSON) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return j
}

// partitionsShown limits the partitions in the table; -o json has all.
const partitionsShown = 50

// table shows what the folder contains. The operator compares the last term and the last entry of several survivors to
// choose one.
func (j *SurvivorJSON) table() *cli.Table {
	t := &cli.Table{}
	add := func(name string, format string, values ...any) { t.Add(name, fmt.Sprintf(format, values...)) }
	add("node", "%s", j.Node)
	if j.Standby {
		add("standby", "its sealed records were not read; check them later: waxwing storage scrub")
	}

	add("cluster", "%s", j.Cluster)
	for _, m := range j.Members {
		role := "votes"
		if !m.Voter {
			role = "does not vote"
		}
		add("member", "%s at %s, %s", m.ID, m.Peer, role)
	}

	add("last term", "%d", j.Log.LastTerm)
	add("last entry", "%d", j.Log.Last)
	if j.Missing != "" {
		add("missing", "%s", j.Missing)
	}

	add("sealed", "up to entry %d (segment %d)", j.Sealed, j.Segment)
	add("records", "%d in %s", j.Records, cli.Plural(len(j.Partitions), "partition"))
	for i, p := range j.Partitions {
		if i == partitionsShown {
			add("partition", "%d more, shown with -o json", len(j.Partitions)-i)
			break
		}
		switch {
		case p.First == p.Next:
			add("partition", "%s/%d: empty, the next offset is %d", p.Topic, p.Partition, p.Next)
		case p.Tiered > 0:
			add("partition", "%s/%d: offsets %d to %d; up to %d only in the bucket", p.Topic, p.Partition, p.First, p.Next-1,
				p.First+p.Tiered-1)
		default:
			add("partition", "%s/%d: offsets %d to %d", p.Topic, p.Partition, p.First, p.Next-1)
		}
	}

	return t
}

// recoverCluster prints what the folder contains and, after confirmation, makes a new cluster of it. It only prints if
// dry is set, or if the node needs no recovery because it is a majority by itself.
func recoverCluster(ctx context.Context, a *cli.App, folder survivorFolder, dry bool) (err error) {
	if err := owner.Become(folder.dir, datadir.LockFile); err != nil {
		return err
	}

	cli.SetUmask()
	progress := a.StartProgress("reading the data directory")
	survivor, err := recovery.OpenSurvivor(ctx, folder.dir, folder.keys, func(st storage.SegmentStatus) {
		progress.Infof("read: %s %s %s", st.Name, st.State, st.Error)
	})
	progress.Stop()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, survivor.Close()) }()

	if folder.node != "" && folder.node != survivor.Report.Node {
		return cli.UsageError("%s belongs to node %q, but the configuration is for node %q; correct node.id or "+
			"node.data_dir", folder.dir, survivor.Report.Node, folder.node)
	}

	// A person must see the findings before the question. JSON is printed once, at the end, with the outcome.
	result := survivorJSONOf(folder.dir, &survivor.Report)
	asText := a.Flags.Output != "json"
	if asText || dry {
		if err := a.Print(result, result.table()); err != nil {
			return err
		}
	}

	notNeeded := survivor.Report.State == recovery.RecoveryNotNeeded
	advise(a, &survivor.Report)
	if dry {
		return nil
	}

	if !notNeeded {
		if err := a.Confirm(confirmation(&survivor.Report, result)); err != nil {
			return err
		}
		err := survivor.Recover(ctx, folder.options)
		a.AuditOffline(folder.dir, result.Node, "cluster recover", "excluded "+orNobody(result.Removed), err)
		if err != nil {
			return err
		}

		// Recover has updated the report, which now describes the new cluster.
		report := &survivor.Report
		result.Recovered = &recoveredJSON{report.Cluster, report.LastTerm, report.Last, report.Descendant}
		defer losttail.Advise(a, report.Descendant) // prints last what is left to do for clients
		adviseAfterRecovery(a, result)
	}

	if !asText {
		return a.PrintJSON(result)
	}
	return nil
}

// adviseAfterRecovery says how to bring the new cluster into service.
func adviseAfterRecovery(a *cli.App, j *SurvivorJSON) {
	if len(j.Removed) == 0 {
		a.Infof("Node %s can start again, with the records above, as the new cluster %s.", j.Node, j.Recovered.Cluster)
		return
	}

	start := "Start it."
	if j.Standby {
		start = "If it was running, it starts again now; otherwise start it."
	}
	a.Infof("Node %[1]s is now the only member of the new cluster %[2]s. %[4]s Then add the other nodes: waxwing "+
		"cluster join ID@HOST:PORT. Never start %[3]s again on their old data: empty their data directories.",
		j.Node, j.Recovered.Cluster, orNobody(j.Removed), start)
}

// confirmation is the question before a recovery.
func confirmation(report *recovery.SurvivorReport, j *SurvivorJSON) string {
	if report.State == recovery.LogShortened && len(j.Removed) == 0 {
		return fmt.Sprintf("Continue node %s with the %d records above? Everything after them is lost permanently.",
			j.Node, j.Records)
	}
	return fmt.Sprintf("Create a new cluster from node %s with the %d records above, and exclude %s permanently?",
		j.Node, j.Records, orNobody(j.Removed))
}

func orNobody(nodes []string) string { return cmp.Or(strings.Join(nodes, ", "), "nobody") }

// advise explains what the operator can do.
func advise(a *cli.App, report *recovery.SurvivorReport) {
	switch report.State {
	case recovery.RecoveryNotNeeded:
		a.Infof("Node %s needs no other node for a majority of cluster %s, so there is nothing to recover. Start it.",
			report.Node,
			report.Cluster)
	case recovery.LogShortened:
		a.Infof("Node %s is a single node, and the end of its Raft log is, or may be, lost. A backup may contain more. "+
			"Otherwise the node can continue without the missing part, as a new cluster.", report.Node)
	case recovery.RecoveryUnfinished:
		a.Infof("An earlier recovery of this directory, to cluster %s with node %s, was interrupted. This command "+
			"continues it.",
			report.Cluster, report.Node)
	default:
		a.Infof("Everything above is kept, whether or not it was acknowledged. Anything newer that only the other nodes "+
			"have is lost: records after the offsets above, and changes after entry %d. "+
			"This node cannot know whether there are any.", report.Last)
		a.Infof("If the disk of another member has survived, run this command there with --dry-run, too. Recover the node "+
			"with the highest last term or, if that is equal, the highest last entry. This node has term %d, entry %d.",
			report.LastTerm, report.Last)
	}
}
