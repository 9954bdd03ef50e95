package s3test

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// statement is one statement of an IAM policy.
type statement struct {
	Sid, Effect, Resource string
	Action                []string
	Condition             map[string]map[string]string // by operator and key
}

// readPolicy returns the statements of the IAM policy in a Markdown page.
func readPolicy(t testing.TB, page string) []statement {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}

	block := regexp.MustCompile("(?s)```json\n(.*?)```").FindSubmatch(text)
	if block == nil {
		t.Fatalf("%s has no policy", page)
	}

	var policy struct {
		Version   string
		Statement []statement
	}
	decoder := json.NewDecoder(strings.NewReader(string(block[1])))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&policy); err != nil {
		t.Fatalf("the policy in %s: %v", page, err)
	}
	return policy.Statement
}

// allows evaluates a policy: some statement must allow the action, and none may deny it.
func allows(policy []statement, action, resource string, keys map[string]string) (allowed bool) {
	for _, s := range policy {
		prefix, wild := strings.CutSuffix(s.Resource, "*")
		covers := resource == s.Resource || wild && strings.HasPrefix(resource, prefix)
		if !covers || !slices.Contains(s.Action, action) || !s.holds(keys) {
			continue
		}

		if s.Effect != "Allow" {
			return false
		}
		allowed = true
	}
	return allowed
}

// holds reports whether a request with these condition keys meets all conditions of the statement.
func (s statement) holds(keys map[string]string) bool {
	for operator, conditions := range s.Condition {
		for key, want := range conditions {
			if !compare(operator, keys[key], want) {
				return false
			}
		}
	}
	return true
}

func compare(operator, got, want string) bool {
	switch operator {
	case "Null":
		return strconv.FormatBool(got == "") == want
	case "Bool":
		return got == want
	case "NumericGreaterThan":
		number, err := strconv.Atoi(got)
		limit, limitErr := strconv.Atoi(want)
		return err == nil && limitErr == nil && number > limit
	}

	panic("unknown condition operator " + operator)
}
