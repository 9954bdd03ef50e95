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
		"test package": {"broker/x.go",
			`package broker; import _ "github.com/waxwing-mq/waxwing/identity/identitytest"`, "outside a test"},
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
		"test looks up": {"client/x_test.go",
			`package client_test; import _ "github.com/waxwing-mq/waxwing/test/harness/brokertest"`},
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
