package costs

import (
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// library is the program of a library.
type library struct {
	*site
	program *clients.Program
}

func libraryFrontEnd(s *site, language clients.Language) frontEnd {
	var process *exec.Cmd
	options := s.clientOptions()
	options.Command = func(words []string) *exec.Cmd {
		process = exec.Command(words[0], words[1:]...)
		process.Env = options.Environment()
		process.Stderr = options.Log
		return process
	}

	program, err := language.Start(options)
	s.must(err)
	s.b.Cleanup(program.Kill)
	l := &library{site: s, program: program}
	l.do(clients.Command{Op: clients.Connect})

	hourMs := time.Hour.Milliseconds()
	publish := func(name string, i int) clients.Command {
		return clients.Command{Op: clients.Publish, Name: name, Body: bodies[i]}
	}

	cpuTime := func() time.Duration { return processtest.CPUTime(s.b, process.Process.Pid) }
	return frontEnd{name: language.Name, cpuTime: cpuTime, operations: map[string]operation{
		"publish":        l.each(10_000, publish),
		"publish-singly": l.each(1, publish),
		"publish-keyed": l.each(1, func(name string, i int) clients.Command {
			return clients.Command{Op: clients.Publish, Name: name, Body: bodies[i], IdempotencyKey: topicOf(name, i)}
		}),
		"schedule": l.each(1, func(name string, i int) clients.Command {
			return clients.Command{Op: clients.Schedule, Name: name, Body: bodies[i], Delay: hourMs}
		}),
		"list-scheduled":        func(_ *site, _ string, items int) { l.list(clients.ListScheduled, "", items) },
		"read":                  func(_ *site, name string, items int) { l.read(name, items) },
		"read-pattern":          func(_ *site, name string, items int) { l.read(name+".*", items) },
		"consume":               l.consume,
		"consume-small-batches": l.consume,
		"request": l.each(1, func(_ string, i int) clients.Command {
			return clients.Command{Op: clients.Request, Name: echoTopic, Body: bodies[i]}
		}),
		"list-dead":   func(_ *site, name string, items int) { l.list(clients.ListDead, name, items) },
		"list-topics": func(_ *site, name string, items int) { l.list(clients.ListTopics, name+".*", items) },
		"alter-topic": l.each(1, func(name string, i int) clients.Command {
			return clients.Command{Op: clients.AlterTopic, Name: name, Number: int64(i+1) * hourMs}
		}),
		"alter-group": l.each(1, func(name string, i int) clients.Command {
			return clients.Command{Op: clients.AlterGroup, Name: name, Number: int64(i + 1)}
		}),
		"delete-topics": l.each(1, func(name string, i int) clients.Command {
			return clients.Command{Op: clients.DeleteTopic, Name: topicOf(name, i)}
		}),
	}}
}

func (l *library) do(c clients.Command) clients.Result {
	result := l.program.Begin(c).Wait(l.b.Context())
	l.must(result.Err())
	return result
}

// each returns an operation with a command for each item, of which atOnce run together.
func (l *library) each(atOnce int, command func(name string, i int) clients.Command) operation {
	return func(_ *site, name string, items int) {
		for first := 0; first < items; first += atOnce {
			var calls []*clients.Call
			for i := first; i < min(first+atOnce, items); i++ {
				calls = append(calls, l.program.Begin(command(name, i)))
			}
			for _, call := range calls {
				l.must(call.Wait(l.b.Context()).Err())
			}
		}
	}
}

func (l *library) list(op clients.Op, name string, items int) {
	result := l.do(clients.Command{Op: op, Name: name})
	l.want("items", len(result.Items)+len(result.Names), items)
}

func (l *library) read(pattern string, items int) {
	l.receive(items, func(count func()) *clients.Call {
		return l.program.Subscribe(pattern, func(clients.Result) { count() })
	})
}

func (l *library) consume(_ *site, name string, items int) {
	const handlers = 8
	l.receive(items, func(count func()) *clients.Call {
		return l.program.Consume(name, handlers, func(clients.Result) clients.Command {
			count()
			return clients.Command{Op: clients.Return}
		})
	})
}

// receive starts a subscription or a worker, and stops it after a number of records.
func (l *library) receive(items int, start func(count func()) *clients.Call) {
	var received atomic.Int64
	calls := make(chan *clients.Call, 1)
	call := start(func() {
		if received.Add(1) == int64(items) {
			go func() { (<-calls).Stop() }() // The callback must not block.
		}
	})

	calls <- call
	l.must(call.Wait(l.b.Context()).Err())
	l.want("records", int(received.Load()), items)
}
