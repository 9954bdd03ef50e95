package architecture

import (
	"go/parser"
	"go/token"
	"strings"
	"testing"
)

// TestArchitecture checks the structure of the project.
func TestArchitecture(t *testing.T) {
	problems, files, err := Check("../..")
	if err != nil {
		t.Fatal(err)
	}
	if files < 10 {
		t.Fatalf("only %d Go files seen: the test looks at the wrong folder", files)
	}
	for _, f := range problems {
		t.Error(f)
	}
}

// TestArchitectureSeesFaults plants one fault of every sort and expects it to be found.
func TestArchitectureSeesFaults(t *testing.T) {
	for name, c := range map[string]struct{ file, src, want string }{
		"upwards": {"storage/x.go", `package storage; import _ "github.com/waxwing-mq/waxwing/broker"`,
			"imports only go down"},
		"sideways": {"cluster/state/x.go", `package state; import _ "github.com/waxwing-mq/waxwing/identity/policy"`,
			"imports only go down"},
		"upwards to a small library": {"identity/x.go", `package identity; import _ "` + Module + `/storage/keyring"`,
			"storage is not below identity"},
		"stranger": {"attic/x.go", `package attic`, "has no layer"},
		"to a stranger": {"broker/x.go", `package broker; import _ "github.com/waxwing-mq/waxwing/attic"`,
			"has no layer"},
		"in the owner's folder": {"cluster/state/x.go", `package state; import _ "github.com/hashicorp/raft"`,
			"which only cluster"},
		"owner": {"broker/x.go", `package broker; import _ "github.com/dgraph-io/badger/v4"`,
			"only storage may"},
		"owner below": {"broker/x.go", `package broker; import _ "github.com/hashicorp/raft-wal/verifier"`,
			"only cluster may"},
		"own harness": {"client/x_test.go", `package client; import "` + Module + `/broker/node"; var f = node.Start`,
			"start brokers through test/harness/brokertest"},
		"selector": {"broker/x.go", `package broker; import "os"; func f() { os.Exit(1) }`, "uses os.Exit"},
		"sleep": {"cluster/x.go", `package cluster; import "time"; func f() { time.Sleep(1) }`,
			"uses time.Sleep"},
		"test package": {"broker/x.go",
			`package broker; import _ "github.com/waxwing-mq/waxwing/identity/identitytest"`, "outside a test"},
		"front end imports the store": {"broker/internal/kafka/admin/x.go",
			`package admin; import _ "github.com/waxwing-mq/waxwing/storage"`, "uses storage; a front end"},
		"front end holds a caller": {"broker/internal/web/page/x.go", `package page; var c *session.Caller`,
			"uses session.Caller; a front end"},
		"front end unwraps its access": {"broker/internal/kafka/x.go", `package kafka; var f = session.CallerOf`,
			"uses session.CallerOf; a front end"},
		"front end asks the server": {"broker/internal/web/x.go", `package web; var p = server.Authority().Policy()`,
			"uses server.Authority; a front end"},
		"vague name": {"broker/util/x.go", `package util`, "says nothing"},
	} {
		t.Run(name, func(t *testing.T) {
			src, err := parser.ParseFile(token.NewFileSet(), c.file, c.src, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			got := strings.Join(checkFile(c.file, src), "\n")
			if !strings.Contains(got, c.want) {
				t.Errorf("got %q, want a fault with %q", got, c.want)
			}
		})
	}
}

// TestArchitectureAllows checks that the rules accept correct code.
func TestArchitectureAllows(t *testing.T) {
	for name, c := range map[string]struct{ file, src string }{
		"down":          {"broker/x.go", `package broker; import _ "github.com/waxwing-mq/waxwing/cluster"`},
		"own component": {"identity/ca/x.go", `package ca; import _ "github.com/waxwing-mq/waxwing/identity"`},
		"owner":         {"storage/x.go", `package storage; import _ "github.com/dgraph-io/badger/v4/options"`},
		"test looks up": {"client/x_test.go",
			`package client_test; import _ "github.com/waxwing-mq/waxwing/test/harness/brokertest"`},
		"exit in cmd": {"cmd/waxwing/main.go", `package main; import "os"; func main() { os.Exit(0) }`},
	} {
		t.Run(name, func(t *testing.T) {
			src, err := parser.ParseFile(token.NewFileSet(), c.file, c.src, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			if got := checkFile(c.file, src); len(got) > 0 {
				t.Errorf("unexpected problems: %v", got)
			}
		})
	}
}
