package e2e

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
)

func TestMistakesGetAdvice(t *testing.T) {
	for line, want := range map[string]string{
		"pubish orders x":                 "did you mean pub?",
		"pubish orders --delay 1s":        "did you mean pub?",
		"gruop ls":                        "did you mean group?",
		"topic craete x":                  "did you mean create?",
		"create topic x":                  "did you mean waxwing topic create?",
		"status":                          "\n  waxwing cluster status\n",
		"dlq billing":                     "it has ls, peek",
		"bench --report r.html":           "such as: waxwing bench all",
		"pki status --wait 1d":            "an argument is missing",
		"acl":                             "waxwing policy",
		"xy":                              `no command "xy"; see: waxwing --help`,
		"sub orders --partiton 1":         "did you mean --partition?",
		"sub orders -from earliest":       "did you mean --from?",
		"sub orders --from-beginning":     "use --from earliest",
		"pub orders --from-beginning":     "see: waxwing pub --help",
		"sub --topic orders":              "usage: waxwing sub",
		"topic --list":                    "did you mean waxwing topic ls?",
		"topic ls --bootstrap-server a:1": "use --server",
		"topic ls -o wide":                "use --wide",
		"topic create x --replicas 3":     "every node has every topic",
		"sub orders --from":               "--from needs a value: start position",
		"topic create":                    "an argument is missing; usage: waxwing topic create NAME",
		"pub orders hello world":          "too many arguments (put quotes",
		"policy apply policy.yaml":        "takes no arguments; usage: waxwing policy apply -f FILE",
	} {
		var said strings.Builder
		a := &cmdtest.App{Stdout: &said, Stderr: &said, Env: func(string) string { return "" }}

		code := cmdtest.Run(t.Context(), a, strings.Fields(line))
		if code != cmdtest.ExitUsage || !strings.Contains(said.String(), want) {
			t.Errorf("%s: got code %d and %q, want %q", line, code, said.String(), want)
		}
	}
}
