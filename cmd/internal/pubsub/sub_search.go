package pubsub

import (
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/search"
)

func (o *SubOptions) addSearchFlags(f *pflag.FlagSet) {
	f.FuncP("record-key", "k", "print only records with this `KEY`", func(key string) error {
		o.query.Key = &key
		return nil
	})
	f.StringArrayVarP(&o.query.Headers, "header", "H", nil,
		"print only records with this header: `NAME=VALUE` or NAME; repeatable")
	f.StringVar(&o.query.Text, "text", "", "print only records whose body contains this `TEXT`")
	f.StringVar(&o.query.Until, "until", "", "stop after the records up to this `TIME`, or an age such as 2h")
}

// compileSearch checks the filters, and sets the flags that they imply.
func (o *SubOptions) compileSearch(hasFrom bool) (err error) {
	if o.query.IsEmpty() {
		return nil
	}
	if o.group != "" || o.latestByKey {
		return cli.UsageError("sub: -k, --header, --text and --until search topics; omit -g and --latest-by-key")
	}

	if o.filter, err = search.Compile(o.query, time.Now()); err != nil {
		return cli.UsageError("--%w", err)
	}

	// From the latest record to the end, a search would report "not found" without having looked.
	o.StopAtEnd = o.StopAtEnd || o.query.Until != ""
	if o.StopAtEnd && !hasFrom {
		o.From = "earliest"
	}
	return nil
}

type partitionName struct {
	topic     string
	partition uint32
}

// recordSearch applies a filter to the records of a subscription, and tracks how far it is.
type recordSearch struct {
	filter *search.Filter
	ends   map[partitionName]int64 // of the partitions whose stored records are not all searched yet

	searched, offsets int64
}

func newRecordSearch(filter *search.Filter, assignments []client.Assignment) *recordSearch {
	s := &recordSearch{filter: filter, ends: map[partitionName]int64{}}
	for _, a := range assignments {
		if a.Start < a.End {
			s.ends[partitionName{a.Topic, a.Partition}] = a.End
			s.offsets += a.End - a.Start
		}
	}
	return s
}

// match reports whether a record is wanted.
func (s *recordSearch) match(m *client.Message) bool {
	name := partitionName{m.Topic, m.Partition}
	isPast := s.filter.IsPast(m.Time.UnixMilli())
	if isPast || m.Offset+1 >= s.ends[name] {
		delete(s.ends, name)
	}
	if isPast {
		return false
	}

	s.searched++
	return s.filter.Match((*batch.Record)(&m.Record))
}

// isBehind reports whether records that were stored at the start remain to be searched.
func (s *recordSearch) isBehind() bool { return len(s.ends) > 0 }

func (s *recordSearch) showProgress(a *cli.App, found int) {
	a.Waitingf("records searched: %d of at most %d; found: %d", s.searched, s.offsets, found)
}

func (s *recordSearch) errNotFound() error {
	return &cli.ExitError{Code: cli.ExitNotFound, Err: fmt.Errorf("no record matches; records searched: %d", s.searched)}
}
