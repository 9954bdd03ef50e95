package setting

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol"
)

// CheckDeclaredTopic returns an error if an existing topic is of another kind than a program has declared. A setting
// is declared if it is true, or if given has its name. Tunable settings may differ, because operators change them.
func CheckDeclaredTopic(name string, existing, declared *protocol.TopicSpec, given []string) error {
	kinds := []struct {
		setting    string
		has, wants bool
	}{
		{"queue", existing.Queue, declared.Queue},
		{"compact", existing.Compact, declared.Compact},
	}

	for _, k := range kinds {
		isDeclared := k.wants || slices.Contains(given, k.setting)
		if isDeclared && k.has != k.wants {
			return fmt.Errorf("topic %s exists with %s=%t, but %t is declared; change the topic or the declaration", name,
				k.setting, k.has, k.wants)
		}
	}
	return nil
}

// CheckDeclaredGroup returns an error if an existing group lacks a declared topic, or differs in a declared order or in
// declared filters. The group may have further topics, and its tunable settings may differ.
func CheckDeclaredGroup(name string, existing, declared *protocol.GroupSpec) error {
	const recreate = "this setting cannot be altered, so use another group name, or remove the group first"

	if declared.Order != "" && declared.Order != existing.Order {
		return fmt.Errorf("group %s exists with order %s, but %s is declared; %s", name, existing.Order, declared.Order,
			recreate)
	}
	if len(declared.Filters) > 0 && !sameFilters(existing.Filters, declared.Filters) {
		return fmt.Errorf("group %s exists with the filters %v, but %v are declared; %s", name, existing.Filters,
			declared.Filters, recreate)
	}

	for _, wanted := range declared.Topics {
		if !slices.ContainsFunc(existing.Topics, func(pattern string) bool { return covers(pattern, wanted) }) {
			return fmt.Errorf("group %s exists, but does not consume %s; add it to the group's topics with: "+
				"waxwing group alter", name, wanted)
		}
	}
	return nil
}

func sameFilters(a, b []protocol.HeaderFilter) bool {
	sorted := func(filters []protocol.HeaderFilter) []protocol.HeaderFilter {
		return slices.SortedFunc(slices.Values(filters), protocol.CompareFilters)
	}
	same := func(a, b protocol.HeaderFilter) bool { return protocol.CompareFilters(a, b) == 0 }
	return slices.EqualFunc(sorted(a), sorted(b), same)
}
