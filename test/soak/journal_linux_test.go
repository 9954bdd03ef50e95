package soak

import (
	"maps"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// protocols are the names of the three protocols, and of the identities that use them.
var protocols = []string{"native", "https", "kafka"}

// followers are the readers that read everything.
var followers = append([]string{"python", "typescript", "java"}, protocols...)

// journal collects what the clients of one cluster see. Any goroutine may use it.
type journal struct {
	*history.Recorder
	earlier *History // from before a recovery, or of earlier soaks
	kept    Logs     // what its readers had

	mu           sync.Mutex
	follows      map[string]Logs                   // Guarded by mu.
	positions    map[[2]string]int64               // Guarded by mu. The next offset, by reader and partition.
	excerpts     []Excerpt                         // Guarded by mu.
	groups       map[string]*history.GroupRecorder // Guarded by mu.
	transactions []history.Transaction             // Guarded by mu. In the order of their end.
}

func newJournal(earlier *History) *journal {
	kept := earlier.agreed()
	j := &journal{Recorder: history.NewRecorder(), earlier: earlier, kept: kept, follows: map[string]Logs{},
		positions: map[[2]string]int64{}, groups: map[string]*history.GroupRecorder{}}
	for _, reader := range followers {
		j.follows[reader] = clip(kept)
	}
	return j
}

// clip returns a copy of logs to which one can append.
func clip(logs Logs) Logs {
	clipped := Logs{}
	for partition, log := range logs {
		clipped[partition] = slices.Clip(log)
	}
	return clipped
}

// next returns the offset after the last record.
func next(log []history.Record) int64 {
	if len(log) == 0 {
		return 0
	}
	return log[len(log)-1].Offset + 1
}

// follow notes the next record of a reader. After a recovery readers begin again, so older records are excerpts.
func (j *journal) follow(reader, partition string, r history.Record) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.positions[[2]string{reader, partition}] = r.Offset + 1
	if r.Offset < next(j.kept[partition]) {
		j.excerpts = append(j.excerpts, Excerpt{reader, partition, []history.Record{r}})
	} else {
		j.follows[reader][partition] = append(j.follows[reader][partition], r)
	}
}

// followed returns the offset up to which all readers have read a partition.
func (j *journal) followed(partition string) int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	var offsets []int64
	for _, reader := range followers {
		offsets = append(offsets, j.positions[[2]string{reader, partition}])
	}
	return slices.Min(offsets)
}

func (j *journal) excerpt(reader, partition string, records ...history.Record) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.excerpts = append(j.excerpts, Excerpt{reader, partition, records})
}

func (j *journal) excerptsOf(reader string, logs Logs) {
	for partition, records := range logs {
		j.excerpt(reader, partition, records...)
	}
}

// group returns the recorder for the group's members in a partition.
func (j *journal) group(partition string) *history.GroupRecorder {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.groups[partition] == nil {
		j.groups[partition] = history.NewGroupRecorder()
	}
	return j.groups[partition]
}

func (j *journal) transaction(t history.Transaction) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.transactions = append(j.transactions, t)
}

// history returns what has been seen so far, after the earlier history.
func (j *journal) history() *History {
	j.mu.Lock()
	defer j.mu.Unlock()
	h := &History{Ops: j.Ops(), Follows: maps.Clone(j.follows), Excerpts: j.excerpts, Transactions: j.transactions,
		Groups: map[string][]history.GroupEvent{}}
	for reader, logs := range h.Follows {
		h.Follows[reader] = clip(logs)
	}
	for partition, g := range j.groups {
		h.Groups[partition] = g.Events()
	}
	return j.earlier.Then(h)
}
