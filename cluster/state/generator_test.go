package state_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// workflows are sequences of commands about one scene. They reach states that independent commands would hardly ever
// build. The first word is the family of the scene's topic. "dead" turns to its group's dead-letter topic, and the
// family's name turns back. Commands that no workflow names are still generated.
var workflows = []string{
	"jobs CreateTopic CreateGroup ReviewQueue AttachGroup Publish Publish Settle DetachLeases Settle ResetGroup Trim",
	"jobs Publish Settle SettleAndPostpone DetachLeases Settle ReplayDead SettleSkipped Settle PurgeDead",
	"jobs CreateTopic ReviewQueue CreateAttachedGroup CreateGroup AlterAttachedGroup DetachGroup",
	deadLetterSteps + "AlterTopic Settle AlterTopic ReplayDead PurgeDead AlterGroup",
	deadLetterSteps + "dead AlterTopic PurgeTopic jobs PurgeDead AlterGroup ResetGroup dead DeleteTopic",
	deadLetterSteps + "Publish Settle dead Trim jobs Settle dead Trim jobs ReplayDead",
	deadLetterSteps + "UnprotectTopic DeleteTopic PruneGroup " + restoreSteps,
	deadLetterSteps + "UnprotectTopic dead UnprotectTopic DeleteTopic " + restoreSteps,
	"jobs CreateTopic SetGeneration AttachGroup CommitOffsets AlterGroup AlterTopic ReviewQueue ResetOffsets",
	"jobs ChangeConsumers AttachGroup ChangeConsumers CommitOffsets SetCheckedGeneration DeleteTopic " + restoreSteps,
	"logs CreateTopic BeginTiering Publish Publish ChangeTiers ChangeTiers GiveUpRecords CreateGroup SettleSkipped Trim",
	"logs Publish PlainPublish ChangeTiers ChangeGCSnapshots GiveUpRecords Settle ChangeTiers AlterTopic",
	"logs Schedule Schedule Schedule PostponeScheduled RequeueScheduled PublishScheduled CancelScheduled",
	"keys CreateTopic PlainPublish Produce RotateSegment RotateSegment Merge MarkClean BeginErase Merge EndErase",
	"keys InitTransactions AddToTransaction Produce Produce StageOffsets EndTransaction EndTransaction MarkClean",
	"jobs InitTransactions Produce Produce StageOffsets AbortTransaction Produce Produce DeleteOffsets DeleteKafkaGroup",
	"logs CreateTopic Produce Produce Produce Produce Produce Produce PlainPublish PlainPublish",
	"keys CreateToken IssueCertificate CreateToken IssueLimitedCertificate RemoveToken Revoke RevokeSince",
	"keys SetMember SetEncryptionKey SetTicketKey SetStandby AddFence SettleFence SetPolicy",
	"keys SetReadmittingPolicy SetKafkaLeaders SetReadmittingPolicy SetKafkaLeaders AddFence Unfence",
	"keys SetKafkaLeaders SetKafkaLeaders Recover SetKafkaLeaders",
}

const (
	deadLetterSteps = "jobs CreateTopic CreateGroup dead CreateTopic jobs AttachGroup Publish Settle Publish Settle "
	restoreSteps    = "BeginImport StagePositions StagePositions AppendImport AppendImport AppendImport EndImport"
)

// floods reach the limits that state.Limits cannot lower. Each repeats a command in one entry, about a new node and
// producer every time. Without a family, the topic is new too.
var floods = []struct {
	family, command string
	count           int
}{
	{"", "AdvanceTime", 70}, {"", "BeginImport", 60}, {"", "IssueCertificate", 40}, {"", "BeginWriter", 1_050},
	{"keys", "Schedule", 300}, {"jobs", "Schedule", 6}, {"jobs", "DeleteTopic", 4},
	{"", "SetMemory", 1_050}, {"", "SetKafkaAddress", 1_050}, {"", "SetMember", 1_050}, {"", "RemoveMember", 2},
	{"", "ReplaceMember", 2}, {"", "Recover", 4},
}

// scene names the objects that a command is about. They need not exist.
type scene struct {
	by, node, family                       string
	topicName, groupName, kafkaName, txnID topic.Name
	producer                               byte
}

// generator writes random entries for the recorder. It fills a command's fields by reflection (fill), adapts them to
// the state (fit), and sometimes changes one field again (mutate).
type generator struct {
	*rand.Rand
	version  format.ClusterVersion // the cluster version to begin with, or to upgrade to
	flooding bool                  // The next entry is the next of floods.

	types         map[string]reflect.Type // of all commands, by name
	nowMs         int64
	serial        int      // the last number used for a unique name
	flooded       int      // how many of floods are done
	steps         []string // the rest of the current workflow
	story         scene    // the scene of the current workflow
	onDeadLetters bool     // The workflow has turned to the dead-letter topic.
	sent          [][]byte
	batches       map[string]batch.Meta                // the last batch of each producer and partition, by windowKey
	removed       map[topic.Name]*groupstate.GroupView // the state before each topic's last removal
	staged        map[topic.Incarnation]int            // how many chunks of positions each import was sent

	// The current command's scene, and its objects. Missing objects are empty, never nil.
	scene
	view  *state.View
	topic *topicstate.Topic
	part  topicstate.Partition
	group *groupstate.Group
	kafka *groupstate.KafkaGroup
	txn   *txnstate.Transaction
}

func newGenerator(seed uint64) *generator {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 1)), nowMs: 1_700_000_000_000, types: map[string]reflect.Type{},
		batches: map[string]batch.Meta{}, removed: map[topic.Name]*groupstate.GroupView{},
		staged: map[topic.Incarnation]int{}}

	publishes := []reflect.Type{reflect.TypeFor[producerstate.Publish](), reflect.TypeFor[producerstate.PlainPublish](),
		reflect.TypeFor[producerstate.Produce](), reflect.TypeFor[state.Schedule]()}
	for _, t := range append(state.CommandTypes(), publishes...) {
		g.types[t.Name()] = t
	}
	return g
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// choose returns a random item, or the zero value if there is none.
func choose[T any](g *generator, items ...T) (item T) {
	if len(items) == 0 {
		return item
	}
	return items[g.IntN(len(items))]
}

func (g *generator) unique() int {
	g.serial++
	return g.serial
}

// entry returns the next entry for a machine that shows v, and its index.
func (g *generator) entry(v *state.View) (index uint64, entry []byte) {
	g.view = v
	g.nowMs = max(g.nowMs, v.TimeMs())
	switch {
	case g.oneIn(300):
		g.nowMs += choose[int64](g, 1, 1, 8, 32) * dayMs
	case g.oneIn(60):
		g.nowMs += 360_000
	default:
		g.nowMs += choose[int64](g, -1_000, 0, 0, 1_000, 1_000) // A new leader's clock can be behind.
	}

	entry = v.AppendEntryHeader(nil, g.nowMs)
	for _, cmd := range g.commands() {
		entry = state.AppendCommand(entry, cmd)
	}

	// Raft's own entries leave gaps.
	return v.Applied() + choose[uint64](g, 1, 1, 1, 1, 2), entry
}

func (g *generator) commands() (cmds [][]byte) {
	switch {
	case g.view.ClusterID() == "":
		return [][]byte{state.Encode(&state.Init{ClusterID: "c0", Number: 1 + uint16(g.IntN(9)), Version: g.version})}
	case g.view.ClusterVersion() < g.version:
		cmds = append(cmds, state.Encode(&state.FinalizeUpgrade{Version: g.version}))
	case g.flooding:
		flood := floods[g.flooded]
		g.flooded++
		for range flood.count {
			name := fmt.Sprint("many", g.unique())
			s := g.newScene(cmp.Or(flood.family, name))
			s.node = name
			s.producer = byte(g.serial)
			cmds = append(cmds, g.command(flood.command, s))
		}
		return slices.DeleteFunc(cmds, g.view.NeedsUpgrade)
	}

	// Leaders propose nothing that is newer than the cluster version, so no log contains such a command.
	for count := choose(g, 1, 1, 1, 1, 1, 1, 2, 4); len(cmds) < count; {
		if cmd := g.nextCommand(); !g.view.NeedsUpgrade(cmd) {
			cmds = append(cmds, cmd)
			g.sent = append(g.sent, cmd)
		}
	}
	return cmds
}

func (g *generator) nextCommand() []byte {
	if len(g.steps) == 0 {
		words := strings.Fields(choose(g, workflows...))
		g.story = g.newScene(words[0])
		g.steps = words
	}

	recent := choose(g, g.sent[max(len(g.sent)-choose(g, 1, 5, 60), 0):]...)
	switch {
	case recent != nil && g.oneIn(15): // a retry
		return recent
	case len(recent) > 2 && g.oneIn(150): // malformed
		return choose(g, recent[:2+g.IntN(len(recent)-2)], append(slices.Clip(recent), 0))
	case g.oneIn(6):
		name := choose(g, slices.Sorted(maps.Keys(g.types))...)
		return g.command(name, choose(g, g.story, g.newScene(choose(g, "jobs", "dead", "logs", "keys"))))
	}

	step := g.steps[0]
	g.steps = g.steps[1:]
	if step == strings.ToLower(step) {
		g.onDeadLetters = step == "dead"
		return g.nextCommand()
	}
	return g.command(step, g.workflowScene())
}

// workflowScene returns the scene of the workflow's next command.
func (g *generator) workflowScene() scene {
	s := g.story
	if g.onDeadLetters {
		s.family = "dead"
		s.topicName = cmp.Or(orEmpty(g.view.Group(s.groupName)).Spec.DeadLetterTopic(), "dead.a")
	}
	return s
}

func (g *generator) newScene(family string) scene {
	s := scene{family: family, by: g.principal(), node: fmt.Sprint("n", g.IntN(6)), producer: byte(1 + g.IntN(4)),
		topicName: topic.Name(family + choose(g, ".a", ".a", ".b")), groupName: topic.Name(fmt.Sprint(family, g.IntN(3))),
		kafkaName: topic.Name(fmt.Sprint("kafka", g.IntN(4))), txnID: topic.Name(fmt.Sprint("txn", g.IntN(3)))}
	if g.oneIn(20) {
		s.groupName, s.kafkaName = s.kafkaName, s.groupName
	}
	return s
}

// enter makes s the current scene, and looks up its objects.
func (g *generator) enter(s scene) {
	g.scene = s
	g.topic = orEmpty(g.view.Topic(s.topicName))
	g.group = orEmpty(g.view.Group(s.groupName))
	g.kafka = orEmpty(g.view.KafkaGroup(s.kafkaName))
	g.txn = orEmpty(g.view.Transaction(s.txnID, s.by))
	g.choosePartition()
}

// choosePartition favors the first partition, so that the steps of a workflow meet.
func (g *generator) choosePartition() {
	ids := g.topic.Partitions
	g.part, _ = g.view.Partition(choose(g, ids[:min(len(ids), choose(g, 1, len(ids)))]...))
}

func orEmpty[T any](object *T, exists bool) *T {
	if !exists {
		return new(T)
	}
	return object
}

// command generates and encodes a command of the named type.
func (g *generator) command(name string, s scene) []byte {
	g.enter(s)
	c := reflect.New(g.types[name])
	g.fill(c.Elem(), name)
	if !g.flooding && g.oneIn(8) {
		g.enter(g.newScene(choose(g, "jobs", "dead", "logs", "keys")))
		g.mutate(c.Elem(), name)
	}

	switch c := c.Interface().(type) {
	case *producerstate.Publish:
		return state.AppendPublish(nil, c)
	case *producerstate.PlainPublish:
		return state.AppendPlainPublish(nil, c)
	case *producerstate.Produce:
		return state.AppendProduce(nil, c)
	case *state.Schedule:
		return state.AppendSchedule(nil, c)
	case state.Command:
		return state.Encode(c)
	}
	panic(name + " is not a command")
}

// observe learns from an entry's effects what no later view shows: sequence numbers and removed topics.
func (g *generator) observe(e *apply.Effects) error {
	for _, a := range e.Appends {
		var b batch.Batch
		if _, err := batch.Parse(a.Raw, &b); err != nil {
			return fmt.Errorf("parse an appended batch: %w", err)
		}
		g.batches[windowKey(b.Publisher, b.Producer, b.Partition)] = b.Meta
	}

	for _, id := range e.Dropped {
		if p, existed := g.view.Partition(id); existed {
			g.removed[p.Topic] = &g.view.GroupView
		}
	}
	return nil
}

func windowKey(principal string, producer [16]byte, id topic.PartitionID) string {
	return fmt.Sprint(principal, producer, id)
}
