package guard

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
)

// Decoder names a decoder in the log and in metrics.
type Decoder string

// The decoders that run under a guard.
const (
	TLS                Decoder = "tls"
	CertificateRequest Decoder = "certificate_request"
	FrameHeader        Decoder = "frame_header"
	Frame              Decoder = "frame"
	Records            Decoder = "records"
	StoredHeader       Decoder = "stored_header"
	StoredRecords      Decoder = "stored_records"
	Zstd               Decoder = "zstd" // of native and Kafka batches
	KafkaRequest       Decoder = "kafka_request"
	KafkaBatch         Decoder = "kafka_batch" // including gzip, snappy and lz4
	HTTP               Decoder = "http"
	HTTPBody           Decoder = "http_body" // including gzip and zstd
	JSON               Decoder = "json"
	Policy             Decoder = "policy"
)

// Decoders lists all decoders.
func Decoders() []Decoder {
	return []Decoder{TLS, CertificateRequest, FrameHeader, Frame, Records, StoredHeader, StoredRecords, Zstd,
		KafkaRequest, KafkaBatch, HTTP, HTTPBody, JSON, Policy}
}

// PanicError is a panic that was recovered.
type PanicError struct {
	Decoder Decoder
	Value   string
	Stack   string
}

func (e *PanicError) Error() string {
	return fmt.Sprintf("the %s decoder has failed (%.100s); report this bug", e.Decoder, e.Value)
}

// Panicked reports whether err is or wraps a *PanicError.
func Panicked(err error) bool {
	_, ok := errors.AsType[*PanicError](err)
	return ok
}

// Decode returns the error of decode, or a *PanicError if it panics. It allocates nothing unless that happens.
func Decode(d Decoder, decode func() error) (err error) {
	defer func() {
		value := recover()
		if value != nil {
			err = Report(d, fmt.Sprint(value), string(debug.Stack()))
		}
	}()

	panicIfInjected(d)
	return decode()
}

// Report passes a recovered panic to the observers, and returns it as a *PanicError. It is exported for the panics that
// a library recovers by itself.
func Report(d Decoder, value, stack string) error {
	if testing.Testing() && value != Injected {
		crash("a test has not injected this panic: "+value, stack)
	}

	recovered.Add(1)
	err := &PanicError{Decoder: d, Value: value, Stack: stack}
	for observer := range observers.Range {
		observe := *observer.(*func(*PanicError))
		observe(err)
	}
	return err
}

var recovered atomic.Uint64

// Recovered returns how many panics this process has recovered.
func Recovered() uint64 { return recovered.Load() }

// crash ends the process. It panics on a new goroutine, because a caller such as net/http would recover on this one.
func crash(value, stack string) {
	go panic(value + "\n\n" + stack)
	select {}
}

// observers is a set of *func(*PanicError). It is global, because a decoder does not know which node it works for.
var observers sync.Map

// Observe calls observe for every recovered panic of the process, on the goroutine that panicked, until stop is called.
func Observe(observe func(*PanicError)) (stop func()) {
	observers.Store(&observe, nil)
	return func() { observers.Delete(&observe) }
}

// Injected is the value of a panic that a test causes on purpose.
const Injected = "injected panic"

var injected atomic.Pointer[Decoder]

// Inject makes every use of a decoder panic until stop is called. It is for tests, which must not be parallel.
func Inject(d Decoder) (stop func()) {
	injected.Store(&d)
	return func() { injected.Store(nil) }
}

func panicIfInjected(d Decoder) {
	target := injected.Load()
	if target != nil && *target == d {
		panic(Injected)
	}
}
