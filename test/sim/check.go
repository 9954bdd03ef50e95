package sim

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// check compares everything with the model: nothing acknowledged is lost, moved or changed, and nothing else is there.
func (n *node) check(when string) error {
	if n.applied < uint64(len(n.log)) {
		return nil
	}

	var errs []error
	if n.machine.Digest() != n.model.truth.Digest() {
		errs = append(errs, errors.New("the state is another than that of a full replay"))
	}

	view := n.machine.View()
	live := 0
	for id, p := range n.model.parts {
		if p.gone {
			continue
		}

		live++
		got, ok := view.Partition(id)
		if !ok || got.Low != p.low || got.Next != p.next {
			errs = append(errs, fmt.Errorf("partition %d is %d to %d, want %d to %d", id, got.Low, got.Next, p.low,
				p.next))
			continue
		}

		if n != n.harmed {
			errs = append(errs, covered(n.segments(), id, p.low, p.next), n.read(id, p))
		}
	}

	if view.PartitionCount() != live {
		errs = append(errs, fmt.Errorf("%d partitions, want %d", view.PartitionCount(), live))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%s, %s: %w", n.name, when, err)
	}
	return nil
}

// covered checks for missing records, as a start does.
func covered(list []*segment, id topic.PartitionID, low, next topic.Offset) error {
	var spans []plan.Span
	for _, s := range list {
		if e := s.extents[id]; e != nil {
			spans = append(spans, plan.Span{Base: int64(e.base), Next: int64(e.next)})
		}
	}
	if gap, _, missing := plan.MissingRange(int64(low), int64(next), spans, plan.Span{}); missing {
		return fmt.Errorf("partition %d: records %d to %d are in no segment", id, gap.Base, gap.Next-1)
	}
	return nil
}

// read reads a partition as a subscriber would.
func (n *node) read(id topic.PartitionID, p *modelPart) error {
	for _, want := range p.batches {
		end := want.Base + topic.Offset(want.Count)
		if end <= p.low {
			continue
		}
		got := n.find(id, max(want.Base, p.low))
		sameHeader := got != nil && got.Base == want.Base && got.Count == want.Count && got.TimeMs == want.TimeMs
		if !sameHeader || !slices.Equal(got.Raw, want.Raw) {
			return fmt.Errorf("partition %d: the batch at %d is lost or changed", id, want.Base)
		}
	}
	return nil
}

// find looks a record up, in the newest segment that has it.
func (n *node) find(id topic.PartitionID, offset topic.Offset) *topicstate.Append {
	for _, s := range slices.Backward(n.segments()) {
		e := s.extents[id]
		if e == nil || offset < e.base || offset >= e.next {
			continue
		}

		for k := range e.batches {
			if b := &e.batches[k]; offset >= b.Base && offset < b.Base+topic.Offset(b.Count) {
				return b
			}
		}
		return nil
	}
	return nil
}
