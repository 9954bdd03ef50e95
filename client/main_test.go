package client_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// No test in this folder imports the broker; package integration says why.

var scratch string // a folder that is removed after the tests

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "client"); err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(scratch)

	// Each example starts a broker, and cannot skip itself.
	flag.Parse()
	if testing.Short() || suite.Current() < suite.Check {
		skip := flag.Lookup("test.skip").Value
		skip.Set(strings.TrimSuffix("^Example|"+skip.String(), "|"))
	}

	m.Run()
}

var brokerBinary = sync.OnceValue(func() string {
	binary := filepath.Join(scratch, "waxwing")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", binary, "../cmd/waxwing")
	if suite.RaceDetector() { // With the settings of `make race`, Go would compile every package once more.
		build.Env = append(os.Environ(), "CGO_ENABLED=0", "GOEXPERIMENT=")
	}

	if out, err := build.CombinedOutput(); err != nil {
		log.Panicf("build the broker: %v\n%s", err, out)
	}
	return binary
})

// devBroker starts `waxwing dev` with a new folder.
func devBroker() (_ client.Options, stop func()) {
	dir := filepath.Join(scratch, rand.Text())
	r, w := io.Pipe()
	var dev struct {
		Servers       []string
		Cert, Key, CA string
	}

	decoded := make(chan error, 1)
	go func() {
		decoded <- json.NewDecoder(r).Decode(&dev)
		io.Copy(io.Discard, r)
	}()

	p, err := launch.Start(context.Background(), launch.Options{Binary: brokerBinary(), Stdout: w,
		Args: []string{"dev", "-o", "json", "--no-context", "--dir", dir, "--listen", "127.0.0.1:0"}})
	if err == nil {
		err = <-decoded
	}
	if err != nil {
		log.Panic(err)
	}

	return client.Options{Servers: dev.Servers, CertFile: dev.Cert, KeyFile: dev.Key, CAFile: dev.CA}, func() {
		p.Kill()
		w.Close()
	}
}
