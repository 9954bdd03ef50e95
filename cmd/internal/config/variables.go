package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// serviceVariable matches the variables that Kubernetes makes from the name of a service, such as waxwing-kafka.
var serviceVariable = regexp.MustCompile(
	`_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)?)$`)

// CheckVariables returns an error for each variable that begins like a setting but is none, such as
// WAXWING_ENCRYPTION_KEYFILE. environment is as from os.Environ. The errors contain no values.
func CheckVariables(environment []string) error {
	var known []string
	prefixes := []string{Env(rulesKey), Env(issuersKey)} // only the file can set these
	for _, s := range Default().settings() {
		section, _, _ := strings.Cut(s.key, ".")
		prefixes = append(prefixes, Env(section+"."))
		known = append(known, Env(s.key))
	}

	var errs []error
	for _, variable := range environment {
		name, value, _ := strings.Cut(variable, "=")
		inSection := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
		similar := slices.IndexFunc(known, func(setting string) bool { return lettersOf(setting) == lettersOf(name) })

		switch {
		case value == "" || slices.Contains(known, name) || serviceVariable.MatchString(name):
		case similar >= 0:
			errs = append(errs, fmt.Errorf("the variable %s is not a setting; did you mean %s?", name, known[similar]))
		case inSection:
			errs = append(errs, fmt.Errorf("the variable %s is not a setting; correct or unset it; to list the settings, "+
				"run: waxwing config init", name))
		}
	}
	return errors.Join(errs...)
}

func lettersOf(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "_", "")) }
