package soak

import (
	"context"
	"fmt"
	"os"

	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// startPrograms starts one program for each of the Python, TypeScript and Java libraries. All workloads of a language
// share it, and it must outlast all faults.
func (l *load) startPrograms() {
	for _, language := range l.languages {
		log, err := os.OpenFile(l.File("logs/"+language.Name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		l.must(err)
		defer log.Close() // the program has its own descriptor

		p, err := language.Start(clients.Options{Servers: l.servers(l.members), Files: l.FilesOf(language.Name), Log: log})
		l.must(err)
		l.t.Cleanup(p.Kill)
		l.programs[language.Name] = p
		l.await("connect "+language.Name, func(ctx context.Context) error {
			return p.Begin(clients.Command{Op: clients.Connect}).Wait(ctx).Err()
		})
	}
}

func (l *load) closePrograms() {
	ctx, cancel := context.WithTimeout(l.ctx, patience)
	defer cancel()
	for name, p := range l.programs {
		if err := p.Close(ctx); err != nil && l.ctx.Err() == nil {
			l.t.Errorf("close the %s program: %v", name, err)
		}
	}
}

func publishProgram(w *worker, language, topic string, partition uint32, records []*write) {
	var calls []*clients.Call
	for _, r := range records {
		calls = append(calls, w.programs[language].Begin(clients.Command{Op: clients.Publish, Name: topic,
			Partition: &partition, Record: clients.Record{Key: []byte(r.key), Body: r.body()}}))
	}
	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()
	for i, call := range calls {
		r := call.Wait(ctx)
		records[i].outcome, records[i].offset, records[i].err = history.Outcome(r.Outcome), r.Offset, r.Err()
	}
}

// outlast waits until the worker is to stop. A subscription or a member that ends before that ends the run.
func (w *worker) outlast(call *clients.Call) {
	defer context.AfterFunc(w.until, call.Stop)()
	if r := call.Wait(w.ctx); w.until.Err() == nil || r.Err() != nil {
		w.must(fmt.Errorf("the %s has ended: %s %s", w.name, r.Outcome, r.Error))
	}
}

func messageOf(r clients.Result) (partition string, _ history.Record) {
	return partitionName(r.Topic, r.Partition),
		history.Record{Offset: r.Offset, Value: string(r.Body), Publisher: r.Publisher}
}

func followProgram(language string) func(*worker) {
	return func(w *worker) {
		w.outlast(w.programs[language].Subscribe("log.>", func(r clients.Result) {
			partition, record := messageOf(r)
			w.follow(language, partition, record)
			w.progress(nil)
		}))
	}
}

func consumeProgram(language string) func(*worker) {
	return func(w *worker) {
		w.outlast(w.programs[language].Consume(handlers, 4, func(r clients.Result) clients.Command {
			w.dawdle()
			w.progress(nil)
			switch w.handle(messageOf(r)) {
			case "ack":
				return clients.Command{Op: clients.Return}
			case "reject":
				return clients.Command{Op: clients.Reject, Reason: "poison"}
			}
			return clients.Command{Op: clients.Retry, Reason: "not now", Delay: 100}
		}))
	}
}

func runProgramJobs(language string) func(*worker) {
	return func(w *worker) {
		w.outlast(w.programs[language].Consume(jobs, 2, func(r clients.Result) clients.Command {
			if err := w.runJob(w.ctx, r.Offset, r.Body); err != nil {
				return clients.Command{Op: clients.Fail, Reason: err.Error()}
			}
			return clients.Command{Op: clients.Return}
		}))
	}
}
