package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// singular maps settings that are lists to their flags. These take one item each time, so their names are singular.
var singular = map[string]string{"topics": "topic", "ranks": "rank", "filter_headers": "filter-header"}

// FlagOf returns the name of the flag for a setting.
func FlagOf(name string) string { return cmp.Or(singular[name], strings.ReplaceAll(name, "_", "-")) }

// Settings collects the flags for the settings in a table.
type Settings[S any] struct {
	Spec  S
	Given []string // the names of the settings whose flags were given, even with a zero value
}

// AddFlags adds a flag for each setting. With onlyAlterable, it omits those that are fixed at creation. usage has the
// help texts, by the name of the setting.
func (s *Settings[S]) AddFlags(c *cobra.Command, table *setting.Table[S], usage map[string]string, onlyAlterable bool) {
	for v := range table.Values(&s.Spec) {
		text, ok := usage[v.Name]
		if !ok {
			panic("the setting " + v.Name + " has no help text")
		}
		if onlyAlterable && v.Fixed {
			continue
		}

		flag := c.Flags().VarPF(settingValue{v, &s.Given}, FlagOf(v.Name), "", text)
		if v.Type == setting.Bool {
			flag.NoOptDefVal = "true"
		}
	}
}

// IsList reports whether a flag collects its values, and so may be repeated.
func IsList(flag *pflag.Flag) bool {
	switch value := flag.Value.(type) {
	case pflag.SliceValue:
		return true
	case settingValue:
		return value.Setting.Type.List()
	}
	return false
}

// settingValue is a pflag.Value.
type settingValue struct {
	setting.Value
	given *[]string
}

func (v settingValue) Set(text string) error {
	if !slices.Contains(*v.given, v.Name) {
		*v.given = append(*v.given, v.Name)
	}
	return v.Value.Set(text)
}

func (v settingValue) String() string {
	if v.IsZero() {
		return ""
	}
	return v.Value.String()
}

func (v settingValue) Type() string {
	if v.Setting.Type == setting.Bool {
		return "bool"
	}
	return "value"
}
